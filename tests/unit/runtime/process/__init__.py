"""Tests of the clocks, the log, the process title and memory management."""
