"""Tests of the `shoal` tool: its plans as pure functions, and its commands against real servers."""
