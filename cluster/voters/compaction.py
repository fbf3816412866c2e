"""Compacts the fencing table: replaces the entries of finished migrations with one floor for all slots.

How it arises: the table keeps the latest migration of each slot, so it can grow to 16,384 entries.
Why it matters: every save of nodes.conf and every agreement handles the whole table.
The rule: while the table is large, each node reports its low watermark to one coordinator. Once all have,
the coordinator adds the floor: an entry for all slots whose epoch is below every watermark.
Why it is safe: the floor is an ordinary addition, so it only raises a slot's entry, and merges like any
migration. It fences only handoffs with a smaller epoch, and by the watermarks no node has one or will begin
one.

docs/internals/fencing.md has the whole argument.
"""

from __future__ import annotations

from contextlib import suppress
from hashlib import sha256

from shoal.cluster import exchange
from shoal.cluster.bus.messages import Module
from shoal.cluster.state.fencing_table import FencingTable, Watermark, floor_at
from shoal.cluster.state.handoff_state import PAUSED_ON_SOURCE, Stage
from shoal.cluster.state.node import Node
from shoal.cluster.state.view import ClusterView
from shoal.cluster.voters import fencing
from shoal.cluster.voters.context import VotersContext

MODULE_ID = int.from_bytes(b"ShoalLow")
MAX_MIGRATIONS = 8
"""A table with more migrations is compacted. That costs each node one packet and one save."""
_MAY_CLAIM = (*PAUSED_ON_SOURCE, Stage.ACCEPTED)
"""The stages of a handoff in which a node may still ask the table for the slots."""


def advance(context: VotersContext) -> None:
    """Report our watermark, or as the coordinator raise the floor. Runs periodically."""
    view = context.view
    if len(view.fencing_table.migrations) <= MAX_MIGRATIONS or view.feigns_failure:
        return
    coordinator = fencing.coordinator(view)
    if coordinator.is_myself:
        _raise_floor(context)
    elif fencing.listens(view, coordinator):
        # A lost report is not repeated: the next migration begins an epoch, and so causes a new one.
        exchange.send_status(context, coordinator, MODULE_ID, own_watermark(view))


def receive(sender: Node, message: Module) -> None:
    """Note a node's watermark. It stays true, so its age does not matter."""
    with suppress(ValueError):
        sender.watermark = Watermark.decode(message.payload)


def own_watermark(view: ClusterView) -> Watermark:
    """Return the lowest epoch of our open and future handoffs, with a digest of the membership."""
    open_epochs = [handoff.epoch for handoff in view.handoffs.values() if handoff.stage in _MAY_CLAIM]
    roles = sorted(f"{node.id}>{node.shard_primary.id}" for node in view.nodes.values() if not node.handshake)
    membership = sha256(" ".join(roles).encode()).hexdigest()
    return Watermark(min([view.current_epoch, *open_epochs]), membership)


def _raise_floor(context: VotersContext) -> None:
    """Add a floor below all watermarks, if every node has reported one and it replaces enough migrations."""
    view = context.view
    lowest = own_watermark(view)
    for node in view.others():
        if node.handshake:
            continue
        if node.watermark is None or node.watermark.membership != lowest.membership:
            return
        lowest = min(lowest, node.watermark)
    # The floor stays below the current epoch, in which a Valkey target may claim slots.
    floor = floor_at(lowest.epoch - 1)
    assert floor.epoch < view.current_epoch, "the floor must fence no future migration"
    replaced = sum(migration.epoch < floor.epoch for migration in view.fencing_table.migrations)
    if replaced > MAX_MIGRATIONS // 2:
        fencing.add(context, FencingTable(migrations=(floor,)), fsync=False)
