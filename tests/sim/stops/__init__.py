"""Clean stops and plain failovers in the middle of other work."""
