"""Real applications on three shards, through the plain port. Start with `trial`."""
