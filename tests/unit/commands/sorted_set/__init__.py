"""Tests of the sorted set commands."""
