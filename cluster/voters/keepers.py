"""Replicates the cluster record to a quorum of its *keepers*, so that it can fence stale nodes.

How it arises: a node returns after a long absence. The nodes that have gone on without it may be down, or
unknown to it. A majority of the primaries cannot speak for them, because those change without consensus.
Why it matters: the node would take over its old shard or claim its old slots, and so discard newer writes.
The rule: a node first adds its intent to the record. That update is *agreed* once a quorum of the keepers
has saved it. Their replies carry their own copies. Quorums overlap, so of two nodes with agreed updates, at
least one knows of the other, and can yield. The keepers are the voters, listed by ID, and change by joint
consensus (see reconfiguration.py).
Why it ends: copies merge without conflicts, so a keeper refuses nothing, and an update takes one round trip.

docs/internals/record.md has the whole argument.

The *cluster record* has each durable shard's latest term and members, and each slot's latest atomic migration
(its *move*). Only a self-managing cluster, which has a *layout* (`view.spec`), keeps one. A *ballot* is a
proposal number for a change of the keepers, as in Paxos. An operator *forces* such a change with CLUSTER
FORGET, BUMPEPOCH or FAILOVER TAKEOVER.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from hashlib import sha256

from shoal.cluster import exchange, quorum
from shoal.cluster.bus.messages import Module
from shoal.cluster.effects import Level
from shoal.cluster.exchange import QUESTION, retry_ms
from shoal.cluster.slot_sets import ALL_SLOTS
from shoal.cluster.state.context import Context
from shoal.cluster.state.health import Health
from shoal.cluster.state.record import MODULE_ID, Move, Record, parse_record
from shoal.cluster.state.view import ClusterView, Link, Node
from shoal.cluster.state.voter_list import Group, VoterList
from shoal.cluster.voters import reconfiguration, selection
from shoal.cluster.voters.context import VotersContext

NOBODY: Group = frozenset()
"""The keepers of a record that is not in force."""
DIGEST_PREFIX = "#"
EXCHANGES_PER_SWEEP = 3
"""The fan-out of anti-entropy. It is small, because most peers get a change from elsewhere meanwhile."""


# The quorum


def is_in_force(view: ClusterView) -> bool:
    """Whether the record can fence a node: it has keepers, and every node runs a version that asks them."""
    return NOBODY not in view.record.keepers.groups and not any(map(_lacks_support, view.nodes.values()))


def is_majority_where(view: ClusterView, condition: Callable[[Node], object]) -> bool:
    """Whether a quorum of the keepers meets the condition. True if there are no keepers."""
    return all(_is_majority_of(view, group, condition) for group in view.record.keepers.groups if group)


def _is_majority_of(view: ClusterView, group: Group, condition: Callable[[Node], object]) -> bool:
    matching = [node_id for node_id in group & view.nodes.keys() if condition(view.nodes[node_id])]
    return quorum.is_majority(group, matching)


def why_no_majority(view: ClusterView) -> str:
    """Name the unreachable keepers if the others are no quorum. Released CLIs match on the first words."""
    if is_majority_where(view, lambda node: node.is_working):
        return ""
    unreachable = view.record.keepers.ids - {node.id for node in view.nodes.values() if node.is_working}
    return (
        f"too few keepers of the cluster record answer. Start {', '.join(sorted(unreachable))},"
        " or send CLUSTER FORGET if they are gone for good"
    )


def _lacks_support(node: Node) -> bool:
    """Whether a node is known to run a server that ignores the record."""
    is_shoal_0_3 = node.spec is not None and not node.knows_record  # by its spec notices
    return node.is_other_server or is_shoal_0_3


# Updates


def agree(context: VotersContext, update: Record) -> bool:
    """Add an update to the record, and send it to the keepers. Return whether a quorum has it by now.

    This is idempotent. The caller repeats it until it returns True.
    """
    add(context, update)
    if is_agreed(context, update):
        return True
    _replicate(context, context.view.record.keepers.ids, update)
    return False


def _replicate(context: Context, ids: Group, update: Record) -> None:
    """Send our whole record to those of the nodes that have not reported the update."""
    view = context.view
    every_ms = retry_ms(context)
    for node_id in sorted(ids & view.nodes.keys()):
        node = view.nodes[node_id]
        if listens(view, node) and not _has_saved(context, update, node):
            sent = exchange.last_sent(node, MODULE_ID)
            # While the update is in flight, other changes to the record are no reason to send it again.
            in_flight = sent if isinstance(sent, Record) and sent.includes(update) else None
            exchange.send_status(
                context, node, MODULE_ID, view.record, QUESTION, every_ms=every_ms, change_key=in_flight
            )


def is_agreed(context: Context, update: Record) -> bool:
    """Whether a quorum of the keepers has saved the update, or the cluster has no keepers.

    A member of a self-managing cluster may have missed the appointment of the first keepers. So it believes
    that there are none only after hearing from a quorum of the voters.
    """
    view = context.view
    if view.record.keepers.ids or view.spec is None:
        return is_majority_where(view, partial(_has_saved, context, update))

    def has_reported(node: Node) -> bool:
        has_no_record = bool(node.data_received_ms) and not node.knows_record
        return node.is_myself or node.record is not None or has_no_record

    return view.is_majority_where(has_reported)


def _has_saved(context: Context, update: Record, node: Node) -> bool:
    """Whether a node's copy includes the update. Ours does not count while we cannot save nodes.conf."""
    record = context.view.record if node.is_myself and context.health is not Health.UNSAVED else node.record
    return record is not None and record.includes(update)


def add(context: VotersContext, update: Record, *, fsync: bool = True) -> None:
    """Merge an update into our copy, and save it. Does nothing in a cluster without a layout."""
    view = context.view
    if view.spec is None:
        return
    old = view.record
    # Prune even if nothing is new. Otherwise we would exchange copies for ever with peers that have pruned.
    new = _without_removed_shards(view, old.merge(update))
    if new == old:
        return
    view.record = new
    context.persist(fsync=fsync)
    if new.ballot != old.ballot:
        reconfiguration.back_off(context, context.keeper_change)
    if new.keepers.groups != old.keepers.groups and not new.keepers.is_joint:
        names = ", ".join(sorted(new.keepers.ids)) or "nobody, until all nodes run Shoal 0.4 or later"
        context.log(Level.NOTICE, f"The cluster record is now kept by {names}.")


def _without_removed_shards(view: ClusterView, record: Record) -> Record:
    """Drop the entries of shards that have no known node, provided that other shards serve all slots."""
    known = {node.shard_id for node in view.nodes.values()}
    if record.shards.keys() <= known:
        return record
    served = sum(node.slot_bits for node in view.nodes.values() if _has_confirmed_shard(node))
    if served != ALL_SLOTS:
        return record
    return record._replace(shards={shard: entry for shard, entry in record.shards.items() if shard in known})


def _has_confirmed_shard(node: Node) -> bool:
    """Whether a working node has told us its shard ID, and has replied since we added or loaded it."""
    has_replied = node.is_myself or node.pong_received_ms > node.created_ms
    return node.is_working and has_replied and bool(node.shard_id) and not node.has_made_up_shard


def outdate_move(context: VotersContext, slot: int) -> None:
    """Fence the slot's last atomic migration, because the slot has since moved here key by key.

    The recorded epoch rises by one. Using our own epoch would give the record an entry for each slot.
    """
    slot_bit = 1 << slot
    for move in context.view.record.moves:
        if move.source_shard and move.slots & slot_bit and move.epoch < context.myself.config_epoch:
            fence = Move(epoch=move.epoch + 1, target_epoch=0, source_shard="", slots=slot_bit)
            add(context, Record(moves=(fence,)), fsync=False)


def drop_member(context: VotersContext, node_id: str) -> None:
    """Remove a forgotten node from the recorded members of all shards, so that none waits for it."""
    shards = context.view.record.shards.items()
    add(
        context, Record({shard: entry._replace(members=entry.members - {node_id}) for shard, entry in shards})
    )


# Anti-entropy


def receive(context: VotersContext, sender: Node, message: Module, link: Link) -> None:
    """Merge a peer's copy of the record, and reply with ours if asked.

    The peer may send only a digest. If that is the digest of our copy, it stands for that copy. Otherwise we
    start an exchange of the full copies.
    """
    view = context.view
    text = message.payload.decode("latin-1")
    is_digest = text.startswith(DIGEST_PREFIX)
    if is_digest and text != _digest(view.record):
        exchange.send_status(context, sender, MODULE_ID, view.record, QUESTION, every_ms=0)
        return
    try:
        record = view.record if is_digest else parse_record(text)
    except ValueError:
        return
    add(context, record)
    if link.id == sender.inbound_link:
        sender.record = view.record if record == view.record else record  # one object is quicker to compare
    if message.kind == QUESTION and view.spec is not None:
        # A reply is not acknowledged, so `_replicate` must not take it for an update in flight.
        sent = exchange.last_sent(sender, MODULE_ID) or ""
        exchange.send_status(
            context, sender, MODULE_ID, text if is_digest else view.record, every_ms=0, change_key=sent
        )
    if view.handoffs:
        context.changed()  # wakes the server, whose claim may be waiting for this
    follow_voters(context)


def _digest(record: Record) -> str:
    return DIGEST_PREFIX + sha256(record.encode()).hexdigest()


def spread(context: Context) -> None:
    """Send our record's digest on new links, and to a few peers whose copy differed. Runs periodically."""
    view = context.view
    if view.spec is None:
        return
    exchanges = 0
    digest = ""  # most sweeps need none
    for node in view.others():
        if not listens(view, node):
            continue
        sent = exchange.last_sent(node, MODULE_ID)
        needs_repair = exchanges < EXCHANGES_PER_SWEEP and node.is_working and node.record != view.record
        if sent is None or needs_repair:
            digest = digest or _digest(view.record)
            if exchange.send_status(
                context, node, MODULE_ID, digest, QUESTION, every_ms=retry_ms(context), change_key=sent
            ):
                exchanges += 1


def listens(view: ClusterView, node: Node) -> bool:
    """Whether a node accepts our packets about the record. One that opens no link to us does not know us."""
    return node.knows_record and node.connected and node.inbound_link in view.links


# Reconfiguration


def follow_voters(context: VotersContext) -> None:
    """Reconfigure the keepers to match the voters, if that is this node's job.

    It is the job of the coordinator, of a node that has begun a change, and of one that was told to force it.
    Runs periodically, and when the record or the topology changes.
    """
    view = context.view
    if view.spec is None or view.awaiting_failover:
        return
    change = context.keeper_change
    ballot = view.record.ballot
    keepers = view.record.keepers
    is_ballot_finished = keepers.ballot == ballot and not keepers.is_joint and keepers.step > 0
    has_own_change = ballot == change.own_ballot and not is_ballot_finished
    if not (change.is_forced or has_own_change or coordinator(view).is_myself):
        return
    has_proposer_failed = ballot.node in view.nodes and view.nodes[ballot.node].fail
    if is_ballot_finished or has_proposer_failed:
        change.next_ballot_ms = 0  # there is no rival to wait for, and the next failover may be near
    _reconfigure(context, _wanted(view))


def _reconfigure(context: VotersContext, wanted: Group) -> None:
    """Take all steps towards the wanted keepers that are possible now, and replicate the last one."""
    view = context.view
    change = context.keeper_change
    is_confirmed = partial(_is_confirmed, context)
    while step := reconfiguration.next_step(
        context, change, view.record.ballot, view.record.keepers, wanted, is_confirmed
    ):
        ballot, keepers = step
        add(context, Record(ballot=ballot, keepers=keepers))
    update = Record(ballot=view.record.ballot, keepers=view.record.keepers)
    is_final = update.keepers.groups == (wanted,)
    if not view.record.has_started and not is_final:
        _replicate(context, frozenset(view.nodes), update)  # all must confirm before a rival's backoff ends
    if agree(context, update) and is_final and not why_no_majority(view) and not context.takeover_ms:
        change.is_forced = False


def awaits_successor(context: VotersContext, successor: Node) -> bool:
    """Whether this former primary should keep running, because the keepers have yet to follow its handover.

    The change may need its consent, for example if all primaries stop at once.
    """
    view = context.view
    keepers = view.record.keepers
    if view.myself.id not in keepers.ids or why_no_majority(view):
        return False
    if not view.votes(view.myself):
        return True
    has_joined = all(successor.id in group for group in (*keepers.groups, *view.voter_groups))
    return not has_joined and successor.id in selection.wanted_group(context)


def coordinator(view: ClusterView) -> Node:
    """Return the node that reconfigures the keepers and compacts the record. Nodes may disagree about it."""
    nodes = (
        node for node in view.nodes.values() if node.is_myself or (node.knows_record and node.is_working)
    )
    return min(nodes, key=lambda node: (not node.owns_slots, node.id))


def _wanted(view: ClusterView) -> Group:
    """Return the nodes that should keep the record: the voters, once a majority of them is ready.

    There are no keepers until all nodes have reported a copy, and none while any node lacks support.
    """
    current = view.record.keepers.groups[-1]
    voters = view.voter_groups[-1]
    peers = view.others()
    if any(map(_lacks_support, peers)):
        return NOBODY
    if current == NOBODY and not all(node.record or node.handshake for node in peers):
        return NOBODY
    is_ready = _is_majority_of(view, voters, lambda node: node.is_myself or (node.record and node.is_working))
    return voters if is_ready else current


def _is_confirmed(context: VotersContext, holding: VoterList | None) -> bool:
    """Whether a quorum of the keepers has saved the current ballot and, if one is given, this list.

    All nodes must confirm the first keepers, so that each asks them from then on.
    """
    view = context.view
    update = Record(ballot=view.record.ballot, keepers=holding or VoterList())
    supporters = {
        node.id for node in view.nodes.values() if _has_saved(context, update, node) or node.handshake
    }
    gone = _not_awaited(context)
    if not view.record.has_started and view.nodes.keys() - supporters - gone:
        return False
    return quorum.can_reconfigure(view.record.keepers.groups, supporters, gone)


def _not_awaited(context: VotersContext) -> set[str]:
    """Return the IDs of the nodes that a reconfiguration does not wait for.

    It never waits for nodes that lack support. It also skips timed-out and unknown nodes, if it is forced or
    no durable shard depends on the record.
    """
    view = context.view
    ids = {node.id for node in view.others() if _lacks_support(node)}
    has_durable_shard = any(entry.members for entry in view.record.shards.values())
    if context.keeper_change.is_forced or not has_durable_shard:
        ids |= {node.id for node in view.others() if node.has_timed_out}
        ids |= view.record.keepers.ids - view.nodes.keys()
    return ids
