"""CLUSTER, SENTINEL and the commands that nodes send each other. Start with `cluster.py`."""
