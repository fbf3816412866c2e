"""Suggestions, which complete what a user types. They are the value of a key, and need no index."""
