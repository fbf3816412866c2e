"""Which nodes vote in a cluster of one or two shards. Start with agreement.py, then selection.py."""
