"""Replication between standalone servers: Shoal, Redis and Valkey."""
