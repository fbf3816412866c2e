"""A single shard with plain clients, on simulated nodes."""
