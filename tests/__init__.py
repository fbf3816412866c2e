"""Shoal's tests. `python -m tests --help` explains how to run them."""
