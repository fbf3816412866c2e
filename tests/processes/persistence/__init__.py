"""Snapshots and the AOF on a real disk, with crashes and restarts."""
