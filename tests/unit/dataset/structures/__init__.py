"""Tests of the data structures."""
