"""The commands that report on a node. Start with `info.py`."""
