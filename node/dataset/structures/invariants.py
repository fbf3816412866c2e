"""Support for the `check` methods, in which each data structure states its invariants.

Bugs in an optimized structure show up late: a table can keep working while some members are unreachable. So
`check` examines the whole structure, at a cost that grows with its size. Tests call it after every change.
DEBUG CHECK-DATASET calls it for every key of a running node (`dataset/dataset_check.py`).
"""

from __future__ import annotations


class InvariantError(Exception):
    """An invariant is broken. This is always a bug in Shoal, whatever clients sent."""


def ensure(holds: bool, rule: str) -> None:
    """Raise InvariantError, which quotes the rule, unless it holds."""
    if not holds:
        raise InvariantError(f"not true: {rule}")
