"""Reads from the cluster what a plan has done when it ends early.

The tool's own records can be behind: nodes finish a handoff without it, and a reply may have been cut off.
"""

from __future__ import annotations

from contextlib import suppress
from typing import NamedTuple

import trio

from shoal.cli.errors import CliError
from shoal.cli.topology.discovery import Cluster
from shoal.cli.topology.migrations import Migration, running_migrations
from shoal.cli.topology.views import Topology

_SETTLE_SECONDS = 5
_POLL_SECONDS = 0.05


class Aftermath(NamedTuple):
    view: Topology
    moving: int
    """The slots that a migration may still give to another owner, as a bit set."""


async def read_aftermath(cluster: Cluster, slots: int) -> Aftermath | None:
    """Reload the cluster once the migrations of these slots are decided, or after a few seconds.

    This works after Ctrl-C too. Returns None if the cluster does not answer.
    """
    aftermath = None
    with trio.move_on_after(_SETTLE_SECONDS, shield=True), suppress(CliError):
        await cluster.load()  # replaces the connections that the interruption has broken
        while True:
            running = await running_migrations(cluster)
            view = await cluster.load()  # second, so that it shows the result of those that have ended
            moving = 0
            for migration in running:
                moving |= _undecided_slots(view, migration) & slots
            aftermath = Aftermath(view, moving)
            if not moving:
                break
            await trio.sleep(_POLL_SECONDS)
    return aftermath


def _undecided_slots(view: Topology, migration: Migration) -> int:
    if migration.state == "cleaning-up":
        return 0
    owned = next((node.entry.slot_bits for node in view.primaries if node.id == migration.target), 0)
    return migration.slots & ~owned
