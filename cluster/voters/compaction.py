"""Compacts the cluster record: replaces the moves of finished migrations with one floor for all slots.

How it arises: the record keeps the latest move of each slot, so it can grow to 16,384 moves.
Why it matters: every save of nodes.conf and every agreement handles the whole record.
The rule: while the record is large, each node reports its low watermark to one coordinator. Once all have,
the coordinator adds a move of all slots whose epoch is below every watermark.
Why it is safe: the floor is an ordinary addition, so it only raises a slot's entry, and merges like any move.
It fences only handoffs with a smaller epoch, and by the watermarks no node has one or will begin one.

docs/internals/record.md has the whole argument.

The *keepers* are the voters that save the *cluster record*, the metadata that fences stale nodes.
A *handoff* is the saved state of an atomic slot migration. A *move* is its entry in the record, and keeps
handoffs with a smaller epoch from claiming the same slots.
"""

from __future__ import annotations

from contextlib import suppress
from hashlib import sha256

from shoal.cluster import exchange
from shoal.cluster.bus.messages import Module
from shoal.cluster.state.handoff_records import YIELDING, Stage
from shoal.cluster.state.record import Record, Watermark, floor_at
from shoal.cluster.state.view import ClusterView, Node
from shoal.cluster.voters import keepers
from shoal.cluster.voters.context import VotersContext

MODULE_ID = int.from_bytes(b"ShoalLow")
MAX_MOVES = 8
"""A record with more moves is compacted. That costs each node one packet and one save."""
_MAY_CLAIM = (*YIELDING, Stage.ACCEPTED)
"""The stages of a handoff in which a node may still ask the record for the slots."""


def advance(context: VotersContext) -> None:
    """Report our watermark, or as the coordinator raise the floor. Runs periodically."""
    view = context.view
    if len(view.record.moves) <= MAX_MOVES or view.awaiting_failover:
        return
    coordinator = keepers.coordinator(view)
    if coordinator.is_myself:
        _raise_floor(context)
    elif keepers.listens(view, coordinator):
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
    """Add a floor below all watermarks, if every node has reported one and it replaces enough moves."""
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
    replaced = sum(move.epoch < floor.epoch for move in view.record.moves)
    if replaced > MAX_MOVES // 2:
        keepers.add(context, Record(moves=(floor,)), fsync=False)
