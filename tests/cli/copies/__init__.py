"""The commands that copy, compare and check data."""
