"""SENTINEL FAILOVER, in requested_failover.py. The other SENTINEL subcommands only read health reports."""
