"""A cluster that keeps its own layout, with `cluster-seeds` and `cluster-layout`."""
