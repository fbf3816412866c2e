"""The versions that a server reports."""

REDIS_VERSION = "8.8.0"
"""The Redis version whose commands and protocol this server follows. Clients enable features based on it."""

VALKEY_VERSION = "9.0.0"
"""The Valkey whose snapshots and stream this server understands. Valkey primaries send what it can read."""
