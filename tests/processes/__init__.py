"""Tests with real server processes. Start with `nodes.py`, which starts and stops them."""
