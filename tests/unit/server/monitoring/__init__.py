"""Tests of what a server records about commands."""
