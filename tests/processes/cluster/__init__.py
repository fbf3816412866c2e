"""Running clusters: failover, addresses, the cluster bus and routing."""
