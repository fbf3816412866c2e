"""Shared users, functions and directives on simulated nodes.

- `sharing` is a cluster with `cluster-shared-state yes`.
- `trial` changes records amid random faults. `python -m tests.sim.shared_state` runs it for many seeds.
- `planted_bugs` tests the trial.
"""
