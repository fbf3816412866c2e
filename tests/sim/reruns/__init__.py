"""Commands of `shoal` that are killed at each step, and run again."""
