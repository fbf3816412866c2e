"""Runs the same stops, crashes and restores on Shoal and on Redis, and compares what they cost.

`staged` has the cases of the manual. A random `schedule` comes from the `generator`, and `run` plays it on a
`testbed`: real `processes`, or the simulator's nodes (tests/sim/twins). The `verdict` compares two outcomes.
"""
