"""Counts how often each operation began while each kind of work was pending."""

from __future__ import annotations

from collections import Counter
from itertools import product
from random import Random

from tests.sim.planned.operations import OPERATIONS
from tests.sim.planned.pending import PENDING

Pair = tuple[str, str]
"""An operation and a pending state. A run's counts have one entry for each pair that it has reached."""

SEEDS_FOR_ALL_PAIRS = 500

_IMPOSSIBLE: set[Pair] = {
    # redis-cli refuses to start then.
    ("reshard_like_redis_cli", "open_slot"),
    ("reshard_like_redis_cli", "keys_in_flight"),
    ("reshard_like_redis_cli", "slot_with_two_owners"),
    ("reshard_like_redis_cli", "stopped_primary"),
    ("reshard_like_redis_cli", "joining_node"),
}
PAIRS = [pair for pair in product(OPERATIONS, PENDING) if pair not in _IMPOSSIBLE]
Random(0).shuffle(PAIRS)


def assigned_pairs(seed: int, count: int) -> list[Pair]:
    """The pairs at which a seed aims first. Successive seeds go through all of them in turn."""
    return [PAIRS[(seed * count + at) % len(PAIRS)] for at in range(count)]


def report_coverage(totals: Counter) -> bool:
    """Print the rarest pairs. Returns False if one is missing although enough seeds have run."""
    missing = [pair for pair in PAIRS if not totals[pair]]
    print(f"Reached {len(PAIRS) - len(missing)} of {len(PAIRS)} pairs of an operation and pending work.")
    if totals["seeds"] < SEEDS_FOR_ALL_PAIRS:
        return True
    for operation, state in sorted(PAIRS, key=totals.__getitem__)[: len(missing) or 5]:
        print(f"{totals[operation, state]:6} times: {operation} during {state}")
    return not missing
