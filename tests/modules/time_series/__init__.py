"""Tests of time series."""
