"""A deterministic cluster simulator. Start with world.py, or with `nodes` for complete nodes."""
