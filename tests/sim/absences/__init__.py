"""Nodes that return with an outdated record of a migration."""
