"""Count the keys that nodes evict because of a move.

A target evicts to make room for the keys. A full source of Redis or Valkey evicts too, for the buffers of the
move. But a full cache under load evicts all the time, and INFO does not say why. So the evictions of such a
node count only if keys arrive there.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

import trio

from shoal.cli.errors import UnavailableError
from shoal.cli.topology.discovery import Cluster, read_info
from shoal.cluster.plans import Move

_PROBE_SECONDS = 1.0


class EvictionBaseline(NamedTuple):
    """The state of the nodes before a move."""

    evicted: Mapping[str, int]
    """The `evicted_keys` of each node that the move can make evict."""
    under_load: Collection[str]
    """The nodes among those that were evicting already."""

    async def evicted_since(self, cluster: Cluster, receivers: Collection[str]) -> dict[str, int]:
        """Return the evictions that count, by node. `receivers` are the nodes that have got keys."""
        counted = [each for each in self.evicted if each in receivers or each not in self.under_load]
        now = await _read_evicted(cluster, counted)
        return {each: total - self.evicted[each] for each, total in now.items() if total > self.evicted[each]}


async def read_baseline(cluster: Cluster, moves: Sequence[Move]) -> EvictionBaseline:
    """Read the counters. If a node has ever evicted, watch for a moment whether it still does."""
    node_ids = {move.target for move in moves}
    for source in sorted({move.source for move in moves} - node_ids):
        with suppress(UnavailableError):
            if "shoal_version" not in await read_info(cluster.connection(source), "server"):
                node_ids.add(source)
    earlier = await _read_evicted(cluster, node_ids)
    if not any(earlier.values()):
        return EvictionBaseline(earlier, ())
    await trio.sleep(_PROBE_SECONDS)
    evicted = await _read_evicted(cluster, earlier)
    return EvictionBaseline(evicted, {each for each, total in evicted.items() if total > earlier[each]})


async def _read_evicted(cluster: Cluster, node_ids: Collection[str]) -> dict[str, int]:
    """Return how many keys each of these nodes has evicted so far. One that does not tell is left out."""
    evictions = {}
    for node in cluster.view.nodes:
        if node.id in node_ids:
            with suppress(UnavailableError):
                evicted = (await read_info(cluster.connection(node.id), "stats")).get("evicted_keys", "")
                if evicted.isdecimal():
                    evictions[node.id] = int(evicted)
    return evictions
