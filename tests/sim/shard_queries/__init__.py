"""Commands that ask all shards, on simulated clusters."""
