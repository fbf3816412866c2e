"""Real applications on a single shard, through their Sentinel settings. Start with `trial`."""
