"""What always holds of a structure is stated by the structure itself, in its `check` method.

A fault in a structure written for speed shows late: a table goes on answering while some of its members
are out of reach. So `check` looks at the structure as a whole, at a cost that grows with what it holds. Tests
call it after every change; DEBUG CHECK-DATASET calls it for every key of a running node
(`dataset/dataset_check.py`).
"""

from __future__ import annotations


class InvariantError(Exception):
    """A structure is not as it always has to be. This is a fault of the program, whatever clients sent."""


def ensure(holds: bool, rule: str) -> None:
    """Raise InvariantError, which quotes the rule, unless it holds."""
    if not holds:
        raise InvariantError(f"not true: {rule}")
