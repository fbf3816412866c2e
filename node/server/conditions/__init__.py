"""The conditions that keep this node from serving, such as a full disk. Start with `table`, which lists them.

The gates, the readiness probe, the log, INFO and the health check all read that list. INFO reports the
active conditions in its section `reasons`, where `shoal why`, `shoal check` and `shoal fix` read them.
"""
