"""The array commands. A node starts with only `declarations.py`, which names the module of each handler."""
