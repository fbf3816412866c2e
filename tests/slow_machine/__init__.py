"""Runs tests with a slow disk and with processes that stall."""
