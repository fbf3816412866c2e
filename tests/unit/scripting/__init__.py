"""Tests of script analysis."""
