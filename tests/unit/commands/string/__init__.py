"""Tests of the string commands."""
