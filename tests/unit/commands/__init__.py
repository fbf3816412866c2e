"""Tests of the data commands, run without a server."""
