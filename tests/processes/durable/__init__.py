"""Durable mode on real processes."""
