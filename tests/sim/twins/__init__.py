"""Runs a random schedule twice on simulated nodes: as Shoal, and as a *twin* that has Redis's rules.

The schedules, the workload and the verdict are those of tests/bench/schedules, which has real Redis for that.
"""
