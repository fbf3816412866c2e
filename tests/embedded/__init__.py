"""Tests of the public API and the pytest plugin, with real processes."""
