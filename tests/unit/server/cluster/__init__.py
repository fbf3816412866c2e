"""Tests of a single server in cluster mode."""
