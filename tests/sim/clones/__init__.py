"""Nodes that have the files of a member, but not its `cluster-secret`."""
