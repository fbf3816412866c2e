"""Tests of the runtime, within one process."""
