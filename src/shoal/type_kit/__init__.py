"""Tests a value type against everything that a node does with values. Call `check_type` from a test.

It runs real servers inside the calling process, without sockets or files. `checks.py` has the checks, and
`nodes.py` drives the servers.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from shoal.type_kit.checks import CHECKS, Subject
from shoal.type_kit.nodes import Argv

__all__ = ["CHECKS", "check_type"]


def check_type(
    name: str,
    *,
    write: Callable[[bytes, int], Argv],
    read: Callable[[bytes], Argv],
    empty: Callable[[bytes], Iterable[Argv]] | None = None,
    only: Iterable[str] = CHECKS,
) -> None:
    """Raise AssertionError, with one line for each check that the type fails.

    `name` is the reply of TYPE. The three functions take a key and return commands:

    - `write(key, n)` creates the key or makes its value larger. It is called with many different `n`.
    - `read(key)` returns all of the value, in an order that does not depend on how it is stored.
    - `empty(key)` returns the commands that create a value without elements, if the type allows one.

    `only` selects checks by their names in `CHECKS`.
    """
    subject, failures = Subject(name, write, read, empty), {}
    for check in only:
        run = CHECKS[check]
        try:
            run(subject)
        except Exception as error:
            failures[check] = error
    if failures:
        lines = "".join(f"\n- {check}: {type(error).__name__}: {error}" for check, error in failures.items())
        raise AssertionError(f"the type {name} fails:{lines}") from next(iter(failures.values()))
