"""Tests of the dataset's algorithms."""
