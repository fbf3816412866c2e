"""Tests of scripts running in a server."""
