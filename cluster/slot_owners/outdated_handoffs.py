"""Keeps the target of an atomic migration from claiming slots after its shard has finished without it.

How it arises: the target's primary has accepted the source's grant, its permission to claim the slots, and
fails. Its successor finishes the handoff, and later the slots move on, or back to the source. Then the old
primary returns.
Why it matters: its new epoch would win the slots, with the keys as they were when it failed. Their owner
cannot always object, because it may be down, or have joined since.
The rule: once any epoch has begun since the grant (`handoff.epoch`), the source must confirm, in the current
epoch, that the handoff is still open, with the EXPORTING flag of its pings. The source keeps it open until
the target outranks it. A node that may have been replaced neither gives that confirmation nor acts on it.
Why it ends: a ping tells a node our epoch, so its reply counts.

A source cannot confirm it if it is forgotten, or if it has yielded and lacks these flags. Nor can it to a
replica that was down at the end and is elected later. The target then hears from all nodes that are not
marked FAIL. A cluster with a layout closes that gap: its fencing table has the latest migration of each slot.
"""

from __future__ import annotations

from shoal.cluster.bus.messages import Header, MessageFlag
from shoal.cluster.health import cluster_state
from shoal.cluster.slot_owners.context import SlotContext
from shoal.cluster.slot_sets import bitmap_to_bits
from shoal.cluster.state.context import Context
from shoal.cluster.state.fencing_table import FencingTable, MigrationEntry
from shoal.cluster.state.handoff_state import Handoff, Stage
from shoal.cluster.state.node import Node
from shoal.cluster.state.shards import own_shard, peer_shard
from shoal.cluster.state.view import ClusterView
from shoal.cluster.voters import fencing


def needs_confirmation(view: ClusterView, target: Header) -> bool:
    """On the source: whether the target has yet to take an epoch above ours."""
    return MessageFlag.IMPORTING in target.message_flags and target.config_epoch <= view.myself.config_epoch


def may_take_epoch(context: SlotContext, handoff: Handoff) -> bool:
    """Whether the target may claim or defend the slots with a new epoch."""
    view = context.view
    if own_shard(view).acting_primary is not view.myself or unheard(context, handoff):
        return False
    if not is_latest(context, handoff):
        return False
    if view.current_epoch <= handoff.epoch:
        return True
    if cluster_state.may_be_replaced(context, context.now_ms):
        return False
    if source_of(view, handoff) is None or _is_open(context, handoff):
        return True
    # The source has yielded. Unless we have claimed or were elected since the grant, that was to a successor.
    return view.myself.config_epoch > handoff.epoch


def fencing_update(context: Context, handoff: Handoff) -> FencingTable:
    """Return the update of the fencing table that must be agreed before we claim the slots.

    With our epoch in it, a migration that we do not hear of takes a greater one.
    """
    me = context.myself
    slots = 0 if handoff.is_export else handoff.slots & ~me.slot_bits
    migrations = (MigrationEntry(handoff.epoch, me.config_epoch, handoff.peer_shard, slots),) if slots else ()
    return FencingTable(migrations=migrations, epoch=context.view.current_epoch)


def is_latest(context: SlotContext, handoff: Handoff) -> bool:
    """Whether a quorum's fencing table has no later migration of the slots, nor a successor's claim.

    A refused migration is in the table too. So while the source has ours open, its others do not count.
    """
    me = context.myself
    if handoff.is_export:
        source = me.shard_id
    else:
        source = handoff.peer_shard if _source_says(context, handoff, MessageFlag.EXPORTING) else ""
    if not fencing.is_agreed(context, fencing_update(context, handoff)):
        return False
    return not is_fenced(context.view.fencing_table, handoff, me.config_epoch, source)


def is_fenced(table: FencingTable, handoff: Handoff, config_epoch: int, ignored_source: str) -> bool:
    """Whether the table has a later migration of one of the handoff's slots."""
    for migration in table.migrations:
        is_ignored = bool(ignored_source) and migration.source_shard == ignored_source
        if is_ignored or not migration.slots & handoff.slots:
            continue
        is_same_migration = migration.epoch == handoff.epoch and migration.source_shard == handoff.peer_shard
        is_claimed_by_successor = is_same_migration and migration.target_epoch > config_epoch
        if migration.epoch > handoff.epoch or is_claimed_by_successor:
            return True
    return False


def may_resolve_collision(context: SlotContext) -> bool:
    """Whether all our accepted handoffs allow a new epoch.

    The epoch that ends a collision counts for the slots of our handoffs too.
    """
    handoffs = context.view.handoffs.values()
    return all(may_take_epoch(context, each) for each in handoffs if each.stage is Stage.ACCEPTED)


def unheard(context: SlotContext, handoff: Handoff) -> list[Node]:
    """The nodes whose header the target still needs.

    It needs none if no epoch has begun since the grant. The source's is enough while that has the handoff
    open, but not while it doubts that both ends still lead. Otherwise any node may know of a newer owner.
    """
    view = context.view
    headers = context.last_headers
    if view.current_epoch <= handoff.epoch:
        return []
    source = source_of(view, handoff)
    if source is not None and _source_says(context, handoff, MessageFlag.EXPORT_IN_DOUBT):
        return [source]
    if source is not None and _is_open(context, handoff):
        nodes = [source]
    else:
        nodes = [node for node in view.others() if not (node.fail or node.handshake or node.noaddr)]
    heard = {node_id for node_id, header in headers.items() if header.current_epoch >= view.current_epoch}
    return [node for node in nodes if node.id not in heard]


def is_closed(context: SlotContext, handoff: Handoff) -> bool:
    """Whether the source has said that the handoff is over. Any slots that it claims, it serves."""
    header = _header_of_source(context, handoff)
    if header is None or header.current_epoch <= handoff.epoch or header.replica_of is not None:
        return False
    return MessageFlag.NOT_EXPORTING in header.message_flags


def claimed_by_source(context: SlotContext, handoff: Handoff) -> int:
    """Return the slots of the handoff that the source still claims.

    Until we hear from the source, it may claim all of the slots.
    """
    if (header := _header_of_source(context, handoff)) is not None:
        return handoff.slots & bitmap_to_bits(header.slots)
    return 0 if source_of(context.view, handoff) is None else handoff.slots


def _is_open(context: SlotContext, handoff: Handoff) -> bool:
    """Whether the source confirms the handoff, or still claims all of its slots."""
    is_exporting = _source_says(context, handoff, MessageFlag.EXPORTING)
    return is_exporting or claimed_by_source(context, handoff) == handoff.slots


def _source_says(context: SlotContext, handoff: Handoff, flag: MessageFlag) -> bool:
    header = _header_of_source(context, handoff)
    return header is not None and flag in header.message_flags


def source_of(view: ClusterView, handoff: Handoff) -> Node | None:
    """Return the source's current primary, or None if it was forgotten or has joined our shard."""
    source = peer_shard(view, handoff).acting_primary
    return None if source is None or source in own_shard(view) else source


def _header_of_source(context: SlotContext, handoff: Handoff) -> Header | None:
    source = source_of(context.view, handoff)
    return None if source is None else context.last_headers.get(source.id)
