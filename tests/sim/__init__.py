"""A deterministic cluster simulator. Start with world.py."""
