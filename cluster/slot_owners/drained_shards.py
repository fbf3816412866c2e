"""A node deletes its keys if its shard has gone on without it, and has then given away all slots.

How it arises: a node is down while its shard's primary, or its own successor, is drained. On its return, its
slots belong to other shards. That looks just as if an operator had reassigned them by force, without keys.
Why it matters: after a forced repair, its keys may be the only copies. After a drain they are outdated, and
`shoal fix` would bring back deleted keys and popped jobs. The drained node may be gone by then.
The rule:
- A primary that gives up its last slot and has no keys left records that as a `Drain`.
  If it is forgotten before it hears of the claim, the target records the slots that it took.
- Every node saves the record, and repeats it while it knows a node of that shard whose copy may be older.
- It also keeps the latest records that no known node needs, because a forgotten node may return at any time.
  It sends them on each new link, and with the rejection of such a node (see layout/rejoin.py).
- A node that has kept the keys of its last slots deletes them once it has a record about its own copy.
  It does not if an operator has since begun to move slots to it, because some keys would then be current.
- The drained primary may have lacked some of our writes, after a crash or the loss of its files. Unless the
  ancestry in the record rules that out, the server first saves the keys aside and reports them.
  A replica also waits for that before it follows its drained primary to another shard.
Why it ends: that node leaves the shard, or syncs with its primary. Then no node repeats the record.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from shoal.cluster import exchange
from shoal.cluster.bus.messages import Module
from shoal.cluster.effects import Level, PrepareDiscard, ResetDataset
from shoal.cluster.slot_owners import handoffs, own_role
from shoal.cluster.slot_owners.context import SlotContext
from shoal.cluster.slots import SLOT_COUNT
from shoal.cluster.state.context import Context
from shoal.cluster.state.drain_records import ANCESTRY_SYNTAX, MODULE_ID, Drain, Drains, parse_drains
from shoal.cluster.state.handoff_state import Stage
from shoal.cluster.state.history import Kind
from shoal.cluster.state.node import Link, Node
from shoal.cluster.state.shards import peer_shard

MAX_RETAINED_BYTES = 8192
"""The space for records that no known node needs. About 50 fit, in a packet that a stranger accepts."""

# The record


def record_own_drain(context: Context) -> None:
    """Tell the cluster that this primary has given away all its slots with their keys."""
    ancestry = context.dataset.ancestry()
    if not ANCESTRY_SYNTAX.fullmatch(ancestry):
        ancestry = ""  # a replication ID from a foreign file must not make nodes.conf unreadable
    _publish(context, Drain(context.myself.shard_id, context.myself.config_epoch, ancestry))


def record_inherited_drain(context: Context) -> None:
    """Record the drain if this primary was elected only to delete its shard's copy of the last slots.

    It was a replica when the target claimed them, and its predecessor may have missed that.
    """
    view = context.view
    me = context.myself
    if not me.is_primary or me.slot_count or view.keeps_lost_keys or view.importing:
        return
    is_trimming = all(handoff.stage is Stage.TRIMMING for handoff in view.handoffs.values())
    recorded = ((drain.shard_id, drain.config_epoch) for drain in view.drains)
    if view.handoffs and is_trimming and (me.shard_id, me.config_epoch) not in recorded:
        record_own_drain(context)


def record_forgotten_sources(context: Context) -> None:
    """Record the drain for a source that is forgotten while we wait for it to hear of our claim."""
    view = context.view
    for handoff in view.handoffs.values():
        if handoff.peer in view.nodes or not handoff.peer_shard or not handoffs.is_claimed(view, handoff):
            continue
        drain = Drain(handoff.peer_shard, handoff.epoch + 1, "", handoff.slots)
        is_new = drain not in view.drains and len(str(drain)) <= MAX_RETAINED_BYTES
        if is_new and not peer_shard(view, handoff).slots:
            _publish(context, drain)


def _publish(context: Context, drain: Drain) -> None:
    """Save a new record, and send it to all nodes."""
    _merge(context, [drain])
    for node in context.view.others():
        exchange.send_status(context, node, MODULE_ID, Drains([drain]))


def receive(context: Context, payload: bytes) -> None:
    """Adopt a peer's records."""
    try:
        drains = parse_drains(payload.decode("ascii"))
    except ValueError:
        return
    _merge(context, drains)


def spread(context: Context) -> None:
    """Drop obsolete records, and repeat those that a node needs. Runs periodically."""
    if context.view.drains:
        _merge(context, ())


def on_connected(context: Context, link_id: int) -> None:
    """Send the records ahead of the first PING on a new outbound link."""
    link = context.view.links.get(link_id)
    if link is not None and link.node is not None:
        link.connected = True
        send_all(context, link)


def send_ahead(context: Context, node: Node | None, link: Link) -> None:
    """Send the records before a PONG that would make a returning replica leave its shard."""
    drains = context.view.drains
    if node is None or node.shard_id not in drains.shard_ids:
        return
    if any(_may_have_older_copy(context, node, drain) for drain in drains):
        send_all(context, link)


def send_all(context: Context, link: Link) -> None:
    """Send all records on a link, if there are any."""
    if drains := context.view.drains:
        context.send(link, Module(context.header(), MODULE_ID, exchange.REPORT, drains.encode()))


def _merge(context: Context, drains: Iterable[Drain]) -> None:
    """Add records, save those that are worth keeping, and spread those that a known node needs."""
    view = context.view
    merged = Drains(view.drains.union(drains))
    nodes = [node for node in view.nodes.values() if node.shard_id in merged.shard_ids]
    needed = Drains(drain for drain in merged if _is_needed(context, drain, nodes))
    unneeded = (drain for drain in merged - needed if not _has_slots_again(drain, nodes))
    kept = Drains(needed.union(_latest(unneeded)))
    if kept != view.drains:
        view.drains = kept
        context.persist(fsync=True)
    for node in view.others() if needed else ():
        exchange.send_status(context, node, MODULE_ID, needed, every_ms=context.settings.node_timeout_ms)


def _latest(drains: Iterable[Drain]) -> list[Drain]:
    """Return the records with the greatest epochs that fit into `MAX_RETAINED_BYTES`."""
    latest = []
    size = 0
    for drain in sorted(drains, key=lambda drain: (drain.config_epoch, drain), reverse=True):
        size += len(str(drain))
        if size > MAX_RETAINED_BYTES:
            break
        latest.append(drain)
    return latest


def _is_needed(context: Context, drain: Drain, nodes: Sequence[Node]) -> bool:
    """Whether a node may have an older copy. If the shard has slots again, that node will sync instead.

    That node itself keeps the record until then, because the owner of those slots may have changed shards.
    """
    if _may_have_older_copy(context, context.myself, drain):
        return True
    if _has_slots_again(drain, nodes):
        return False
    return any(_may_have_older_copy(context, node, drain) for node in nodes)


def _has_slots_again(drain: Drain, nodes: Iterable[Node]) -> bool:
    members = (node for node in nodes if node.shard_id == drain.shard_id)
    return any(node.owns_slots and node.config_epoch > drain.config_epoch for node in members)


def _may_have_older_copy(context: Context, node: Node, drain: Drain) -> bool:
    if node.shard_id != drain.shard_id:
        return False
    if node.is_primary:
        return node.config_epoch < drain.config_epoch
    if node.is_myself:
        return not context.primary_link_up
    return not (node.data_age.reports_sync and node.is_working)


# The node that was away


def set_keeps_lost_keys(context: Context, *, keeps: bool) -> None:
    """Save whether all our keys are from before our shard lost its last slot."""
    if context.view.keeps_lost_keys != keeps:
        context.view.keeps_lost_keys = keeps
        context.persist(fsync=True)


def discard_if_outdated(context: SlotContext) -> None:
    """Delete the keys that we have kept, if a record shows that they are outdated. Runs after every event."""
    view = context.view
    me = context.myself
    if me.shard_primary.slot_count or context.primary_link_up or context.dataset.is_empty():
        set_keeps_lost_keys(context, keeps=False)
        return
    if handoffs.slots_in_stages(view, Stage.ARRIVING, Stage.ACCEPTED):
        return
    drain = _missed_drain(context)
    if drain is None:
        return
    if me.is_replica:
        handoffs.drop_all(context)  # or we would be elected to finish them, and offer our keys for a repair
    heir = _owner_of_our_keys(context) if own_role.may_change_shard(context) else None
    if me.is_replica and heir is None:
        return  # no repair takes keys from a replica
    if not context.dataset.may_discard(drain):
        context.emit(PrepareDiscard(drain))
        return
    context.log(Level.NOTICE, "This node's shard was drained in its absence. Deleting its outdated keys.")
    context.record_own(Kind.ROLE, "deletes its outdated keys, because its shard was drained in its absence")
    set_keeps_lost_keys(context, keeps=False)
    if me.is_primary:
        context.emit(ResetDataset())
    own_role.leave_shard(context)
    context.changed(announce=True)
    if heir is not None:
        own_role.follow_new_owner(context, heir)


def follow_next_primary(context: SlotContext) -> None:
    """Follow our primary to where it has gone. After a drain, the full sync deletes our keys, so prepare."""
    leader = own_role.next_primary(context)
    if leader is None:
        return
    has_left = not leader.is_in_shard_of(context.myself)
    # Until the first sync in a shard, our keys are those of an earlier one, which its drain does not concern.
    is_foreign = context.view.awaits_copy and context.data_shard != context.myself.shard_id
    has_copy = not (is_foreign or context.dataset.is_empty())
    drain = _missed_drain(context) if has_left and has_copy else None
    if drain is None or context.dataset.may_discard(drain):
        own_role.become_replica(context, leader)
    else:
        context.emit(PrepareDiscard(drain))


def _missed_drain(context: Context) -> Drain | None:
    """Return a drain of our shard that has outdated all our keys. Prefer one that had all our writes."""
    view = context.view
    missed = [drain for drain in sorted(view.drains) if _is_newer_than_our_copy(context, drain)]
    unexplained = view.importing_bits
    for drain in missed:
        unexplained &= ~drain.slots
    if not missed or unexplained:
        return None
    return next(filter(context.dataset.may_discard, missed), missed[0])


def _is_newer_than_our_copy(context: Context, drain: Drain) -> bool:
    me = context.myself
    if not _may_have_older_copy(context, me, drain):
        return False
    primary = me.shard_primary
    is_leading = primary.is_primary and primary.is_in_shard_of(me)  # or its epoch is not our shard's
    has_newer_primary = is_leading and primary.config_epoch > drain.config_epoch
    return not (has_newer_primary or _has_slots_again(drain, context.view.nodes.values()))


def _owner_of_our_keys(context: Context) -> Node | None:
    """Return a primary that now serves one of the slots in which we have keys."""
    slots = filter(context.dataset.count_keys_in_slot, range(SLOT_COUNT))
    return next(filter(None, (context.view.slot_owner[slot] for slot in slots)), None)
