"""Tests of the set commands."""
