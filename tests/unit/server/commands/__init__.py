"""Tests of the commands that need a client or the server."""
