"""Tests of the filters and sketches."""
