"""Tests of the expiry index."""
