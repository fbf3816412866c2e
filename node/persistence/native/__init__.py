"""Compiled parts of the RDB format."""
