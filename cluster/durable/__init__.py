"""Durable mode: which node may lead a shard. Start with terms.py."""
