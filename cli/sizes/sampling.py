"""Chooses and measures the keys of the database that a connection has selected.

No request names more than a few thousand keys, so other clients hardly wait.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Mapping
from dataclasses import dataclass
from random import Random

import trio

from shoal.cli.errors import ReplyError
from shoal.cli.network.client import Client
from shoal.cli.sizes.tally import Estimate, Tally
from shoal.cli.topology.discovery import read_info
from shoal.cli.topology.key_counts import list_keys, measure_keys
from shoal.cli.transfer.scan import NodeScan
from shoal.cluster.slots import key_slot

_BATCH_KEYS = 2000
_RANDOM_BATCHES = 10


@dataclass(frozen=True, slots=True)
class Budget:
    deadline: float
    """When to stop, on trio's clock."""
    keys: float
    """How many keys suffice for the prefixes. Later ones are measured only to find those that are large."""


async def sample_slots(
    link: Client,
    counts: Mapping[int, int],
    reported: Mapping[int, int] | None,
    budget: Budget,
) -> Estimate:
    """Measure whole slots within a budget.

    `counts` has each slot's keys, and `reported` its bytes, if the node tells. Without the bytes, any slot
    may hide a large key, so the search goes on until the deadline.

    The rule: a slot's weight is its bytes, or else its keys. Slots are measured in descending order of their
    weight divided by a random fraction. The first one that is left out sets a threshold. A slot above the
    threshold is sure to be measured, and counts once. A lighter one counts `threshold / weight` times.
    Why: that is unbiased wherever the sample ends, and it never misses a heavy slot.

    Source: Duffield, Lund and Thorup, "Priority sampling for estimation of arbitrary subset sums".
    """
    rng = Random(0)  # so that the same data gives the same figures
    weights = {slot: max((reported or counts)[slot], 1) for slot, keys in counts.items() if keys}
    priorities = {slot: weight / (1 - rng.random()) for slot, weight in weights.items()}
    waiting = deque(sorted(priorities, key=priorities.__getitem__, reverse=True))
    tallies: dict[int, Tally] = {}
    measured = 0
    while waiting:
        batch = await _measure_slots(link, _take_batch(waiting, counts), thin=measured >= budget.keys)
        tallies |= batch
        measured += sum(tally.keys for tally in batch.values())
        if trio.current_time() >= budget.deadline or (reported is not None and measured >= budget.keys):
            break

    threshold = priorities[waiting[0]] if waiting else 0
    estimate = Estimate(sum(tally.size for tally in tallies.values()))
    estimate.slot_keys = {slot: counts[slot] for slot in weights}
    for slot, tally in tallies.items():
        within_slot = counts[slot] / min(counts[slot], _BATCH_KEYS)
        estimate.add(tally, within_slot * max(threshold / weights[slot], 1))
        estimate.slot_sizes[slot] = estimate.scale(tally, within_slot)
    rest = max(estimate.size - sum(estimate.slot_sizes.values()), 0)
    rest_keys = sum(counts[slot] for slot in waiting)
    estimate.slot_sizes |= {slot: rest * counts[slot] / rest_keys for slot in waiting}
    estimate.is_complete &= not waiting
    return estimate


def _take_batch(waiting: deque[int], counts: Mapping[int, int]) -> list[int]:
    batch = []
    keys = 0
    while waiting and keys < _BATCH_KEYS:
        batch.append(waiting.popleft())
        keys += counts[batch[-1]]
    return batch


async def _measure_slots(link: Client, slots: list[int], *, thin: bool) -> dict[int, Tally]:
    listed = await list_keys(link, slots, _BATCH_KEYS)
    sizes = await measure_keys(link, [key for keys in listed for key in keys])
    tallies = {slot: Tally() for slot in slots}
    start = 0
    for tally, keys in zip(tallies.values(), listed, strict=True):
        tally.add(keys, sizes[start : start + len(keys)], thin=thin)
        start += len(keys)
    return tallies


async def scan_keys(link: Client, total: int, budget: Budget, *, by_slot: bool = False) -> Estimate:
    """Measure keys in the order of SCAN until the deadline, and scale them up to the `total` of keys."""
    tally = Tally()
    slot_keys = Counter[int]()
    slot_sizes = Counter[int]()
    scan = NodeScan(link)
    async for keys in scan:
        sizes = await measure_keys(link, keys)
        tally.add(keys, sizes, thin=tally.keys >= budget.keys)
        for key, size in zip(keys, sizes, strict=True) if by_slot else ():
            slot = key_slot(key)
            slot_keys[slot] += size > 0
            slot_sizes[slot] += size
        if trio.current_time() >= budget.deadline:
            break

    if not scan.is_complete and "shoal_version" in await read_info(link, "server"):
        # Shoal scans slot by slot, so a part of a scan has all keys of a hash tag or none.
        estimate = await _draw_keys(link, total, tally.largest)
    else:
        estimate = Estimate(tally.size)
        estimate.add(tally, 1 if scan.is_complete else total / max(tally.keys, 1))
    estimate.measured_keys = tally.keys
    estimate.is_complete = scan.is_complete
    estimate.slot_keys = dict(slot_keys)
    estimate.slot_sizes = dict(slot_sizes)
    return estimate


async def _draw_keys(link: Client, total: int, largest: list[tuple[int, bytes]]) -> Estimate:
    """Estimate a database from random keys. The `largest` that are known count once."""
    known = Tally()
    names = [key for _, key in largest]
    known.add(names, [size for size, _ in largest])
    drawn = Tally()
    for _ in range(_RANDOM_BATCHES):
        replies = await link.call_many([("RANDOMKEY",)] * _BATCH_KEYS)
        if isinstance(replies[0], ReplyError):
            raise replies[0]
        keys = [key for key in replies if isinstance(key, bytes) and key not in names]
        drawn.add(keys, await measure_keys(link, keys))
    estimate = Estimate(drawn.size)
    estimate.add(known, 1)
    estimate.add(drawn, max(total - known.keys, 0) / max(drawn.keys, 1))
    return estimate
