"""Runs the Tcl test suites of Redis 7.0.15 against Shoal."""
