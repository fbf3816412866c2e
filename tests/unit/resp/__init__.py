"""Tests of the protocol parser and writer."""
