"""Why this node does not serve. Start with `table`, the one list of reasons.

The gates, the probes, the log, INFO and the handover all read that list. `shoal why` prints what INFO says.
"""
