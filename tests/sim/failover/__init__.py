"""Scenarios of failovers and restarts."""
