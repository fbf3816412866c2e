"""Detect keys that move between nodes while a command visits all of them.

How it arises: each node is visited at its own moment. A key may leave one node before its visit and reach
another after its visit.
Why it matters: a backup would lack the key, and FLUSHALL would leave it behind.
The rule: read the placement before the first visit and after the last. If it is the same, no node has gained
or lost a key through a migration or a failover in between.

Comparing owners is not enough. A slot can move away and back, which raises a config epoch. The keys of an
open slot move without a change of owner, which shows in the target's command statistics. Redis and Valkey
report both too.
"""

from __future__ import annotations

from typing import NamedTuple

from shoal.cli.console.output import text_of
from shoal.cli.tasks import for_each
from shoal.cli.topology.discovery import Cluster
from shoal.cli.topology.info_fields import parse_info
from shoal.cli.topology.views import LiveNode, NodeEntry

_FIELDS = ("run_id", "cmdstat_restore-asking", "cmdstat_restore-keys")
"""The commands with which MIGRATE delivers keys. A restart resets their statistics, but changes `run_id`."""


class PrimaryState(NamedTuple):
    """A primary's own line of CLUSTER NODES, and its INFO fields. Those are empty if it refuses INFO."""

    entry: NodeEntry
    fields: tuple[str, ...]


Placement = frozenset[PrimaryState]


async def read_placement(cluster: Cluster) -> Placement:
    """Read the state of all primaries. The view must have just been loaded."""

    async def read(node: LiveNode) -> PrimaryState:
        replies = await cluster.connection(node.id).call_many([("INFO", "server"), ("INFO", "commandstats")])
        info = parse_info("".join(text_of(reply) for reply in replies if isinstance(reply, bytes)))
        return PrimaryState(node.entry, tuple(info.get(name, "") for name in _FIELDS))

    return frozenset(await for_each(cluster.view.primaries, read))
