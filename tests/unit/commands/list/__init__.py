"""Tests of the list commands."""
