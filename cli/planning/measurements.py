"""Measures each slot's keys, bytes or load, and each primary's memory."""

from __future__ import annotations

from collections.abc import Sequence
from heapq import nlargest
from itertools import pairwise

import trio

from shoal.cli.errors import CliError, ReplyError
from shoal.cli.migration.capacity import Memory, read_memory
from shoal.cli.tasks import for_each
from shoal.cli.topology.discovery import Cluster
from shoal.cli.topology.key_counts import bytes_to_move, keys_to_move, read_slot_statistic
from shoal.cli.topology.remedies import shell_command
from shoal.cli.topology.views import LiveNode

SAMPLE_SECONDS = 5
_SPIKES = 20
"""How many slots of a node may be taken to have had a spike."""


async def read_memories(cluster: Cluster, nodes: Sequence[LiveNode]) -> dict[str, Memory]:
    """Return each node's memory, or nothing if one refuses INFO. `require_room` then judges the plan."""
    try:
        return {node.id: await read_memory(cluster.connection(node.id)) for node in nodes}
    except ReplyError:
        return {}


async def measure_data(cluster: Cluster, nodes: Sequence[LiveNode], unit: str) -> dict[int, int]:
    """Return the keys or bytes of each slot of these nodes. Raises ReplyError.

    It asks one node at a time. A refusal would cancel concurrent calls, and break connections that we need.
    """
    measure = keys_to_move if unit == "keys" else bytes_to_move
    amounts: dict[int, int] = {}
    for node in nodes:
        amounts.update(zip(node.slots, await measure(cluster, node.id, node.slots), strict=True))
    return amounts


async def sample_load(cluster: Cluster, nodes: Sequence[LiveNode]) -> dict[int, float]:
    """Return the microseconds of CPU time that each slot takes per second. Raises CliError if all are 0."""

    async def read(node: LiveNode) -> list[int]:
        totals = await read_slot_statistic(cluster.connection(node.id), node.slots, b"cpu-usec")
        if totals is None:
            enable = shell_command("call", cluster.seed, "CONFIG", "SET", "cluster-slot-stats-enabled", "yes")
            raise CliError(
                f"{node.address} does not report the CPU time of its slots",
                ["That needs CLUSTER SLOT-STATS, of Shoal, Valkey 8 or Redis 8.2. Turn it on:", enable],
            )
        return totals

    async def sample(node: LiveNode) -> dict[int, float]:
        started = trio.current_time()
        readings = [await read(node)]
        for second in range(SAMPLE_SECONDS):
            await trio.sleep_until(started + second + 1)
            seconds = trio.current_time() - started
            readings.append(await read(node))
        return {slot: time / seconds for slot, time in zip(node.slots, steady_times(readings), strict=True)}

    samples = await for_each(nodes, sample, at_most=len(nodes))
    loads = {slot: load for each in samples for slot, load in each.items()}
    if not any(loads.values()):
        raise CliError(f"no key was used for {SAMPLE_SECONDS} s; try again under load, or use --by bytes")
    return loads


def steady_times(readings: Sequence[Sequence[int]]) -> list[int]:
    """Return what each slot's counter has gained over three or more readings, without the greatest spikes.

    Servers count elapsed time. So if the system suspends one during a command, a single slot gets the time
    of thousands of commands. A spike is the lead of a slot's busiest interval over its next. Only the few
    greatest are cut, because slow commands that go to many slots are real load.
    """
    gains = [
        sorted(now - then if now >= then else now for then, now in pairwise(counter))  # it may be reset
        for counter in zip(*readings, strict=True)
    ]
    spikes = [each[-1] - each[-2] for each in gains]
    allowed = nlargest(_SPIKES + 1, spikes)[-1]
    return [sum(each) - max(spike - allowed, 0) for each, spike in zip(gains, spikes, strict=True)]
