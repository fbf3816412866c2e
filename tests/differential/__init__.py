"""Sends the same commands to Shoal and to real servers, and compares the results. Start with `twin.py`."""
