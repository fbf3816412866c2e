"""Sharing files and clusters with Redis and Valkey."""
