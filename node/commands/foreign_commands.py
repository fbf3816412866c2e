"""Forms of commands that newer servers send to replicas and the AOF, but that clients cannot use.

The command table applies these rewordings to replayed commands only. Each takes and returns all arguments,
including the command's name. `LATEST_MS` is the latest expiry that a hash field can have.
"""

from __future__ import annotations

from collections.abc import Callable

from shoal.node.commands.conditions import COMPARISONS
from shoal.node.commands.hash.options import LATEST_MS
from shoal.node.dataset.algorithms.numbers import parse_integer

Words = list[bytes]


def _set(argv: Words) -> Words:
    """Drop comparisons, which held on the primary. Redis takes a second condition after one; we do not."""
    if len(argv) <= 5:  # no room for a second condition
        return argv
    kept = argv[:3]
    rest = iter(argv[3:])
    for arg in rest:
        if arg.upper() in COMPARISONS:
            next(rest, None)
        else:
            kept.append(arg)
    return kept


def _fields_last(argv: Words, args_per_field: int) -> Words:
    """Move FIELDS to the end, as Redis 8.4 allows options after it. Clamp Valkey's larger expiries."""
    start = next((at for at in range(2, len(argv) - 1) if argv[at].upper() == b"FIELDS"), None)
    if start is None or (count := parse_integer(argv[start + 1]) or 0) < 1:
        return argv
    end = start + 2 + count * args_per_field
    options = [
        b"%d" % LATEST_MS if (parse_integer(arg) or 0) > LATEST_MS else arg
        for arg in argv[2:start] + argv[end:]
    ]
    return argv[:2] + options + argv[start:end]


REWORDINGS: dict[str, Callable[[Words], Words]] = {
    "SET": _set,
    "HPEXPIREAT": lambda argv: _fields_last(argv, 1),
    "HSETEX": lambda argv: _fields_last(argv, 2),
}
"""Functions that rewrite another server's form of a command into one that Shoal accepts."""
