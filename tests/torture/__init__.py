"""`shoal torture`: its checkers, its network and complete runs."""
