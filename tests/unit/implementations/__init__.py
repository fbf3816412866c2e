"""The compiled implementation behaves like the one in pure Python."""
