"""The commands that move and repair slots."""
