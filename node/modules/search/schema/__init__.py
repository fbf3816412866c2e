"""What FT.CREATE defines, and how that is kept, saved and dropped. Start with `definition.py`."""
