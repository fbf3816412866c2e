"""Helpers for the node and the tool. They import nothing else of Shoal."""
