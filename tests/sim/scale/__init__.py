"""Hundreds of cluster state machines in virtual time. Start with `__main__.py`."""
