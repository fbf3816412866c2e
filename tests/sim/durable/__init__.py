"""Scenarios of durable mode."""
