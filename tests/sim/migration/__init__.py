"""Atomic slot migrations between complete nodes, with a fault at each step. Start with `trial`."""
