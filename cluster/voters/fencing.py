"""Replicates the fencing table to a quorum of acceptors, so that no stale node can miss it.

How it arises: a node returns after a long absence. The nodes that have gone on without it may be down, or
unknown to it. A majority of the primaries cannot speak for them, because those change without consensus.
Why it matters: the node would take over its old shard or claim its old slots, and so discard newer writes.
The rule: a node first adds its intent to the table. That update is *agreed* once a quorum of the acceptors
has saved it. Their replies carry their own copies. Quorums overlap, so of two nodes with agreed updates, at
least one knows of the other, and can yield. The acceptors are the voters, listed by ID, and change by joint
consensus (see reconfiguration.py).
Why it ends: copies merge without conflicts, so an acceptor refuses nothing, and an update takes one round
trip.

docs/internals/fencing.md has the whole argument.

The table has each durable shard's latest term and members, and each slot's latest atomic migration. Only a
self-managing cluster has one. CLUSTER INFO and the log call the acceptors keepers.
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
from shoal.cluster.state.fencing_table import MODULE_ID, FencingTable, MigrationEntry, parse_fencing_table
from shoal.cluster.state.health import Health
from shoal.cluster.state.node import Link, Node
from shoal.cluster.state.view import ClusterView
from shoal.cluster.state.voter_list import Group, VoterList
from shoal.cluster.voters import reconfiguration, selection
from shoal.cluster.voters.context import VotersContext

NOBODY: Group = frozenset()
"""The acceptors of a table that is not in force."""
DIGEST_PREFIX = "#"
EXCHANGES_PER_SWEEP = 3
"""The fan-out of anti-entropy. It is small, because most peers get a change from elsewhere meanwhile."""


# The quorum


def is_in_force(view: ClusterView) -> bool:
    """Whether the table can fence a node: it has acceptors, and no member is a server that ignores them."""
    has_other_server = any(node.is_other_server for node in view.nodes.values())
    return NOBODY not in view.fencing_table.acceptors.groups and not has_other_server


def is_majority_where(view: ClusterView, condition: Callable[[Node], object]) -> bool:
    """Whether a quorum of the acceptors meets the condition. True if there are no acceptors."""
    return all(
        _is_majority_of(view, group, condition) for group in view.fencing_table.acceptors.groups if group
    )


def _is_majority_of(view: ClusterView, group: Group, condition: Callable[[Node], object]) -> bool:
    matching = [node_id for node_id in group & view.nodes.keys() if condition(view.nodes[node_id])]
    return quorum.is_majority(group, matching)


def why_no_majority(view: ClusterView) -> str:
    """Name the unreachable acceptors if the others are no quorum."""
    if is_majority_where(view, lambda node: node.is_working):
        return ""
    unreachable = view.fencing_table.acceptors.ids - {
        node.id for node in view.nodes.values() if node.is_working
    }
    return (
        f"too few keepers of the fencing table answer. Start {', '.join(sorted(unreachable))},"
        " or send CLUSTER FORGET if they are gone for good"
    )


def _has_layout(node: Node) -> bool:
    """Whether a peer has announced the cluster's layout, with which it also keeps a table."""
    return node.desired_state is not None


# Updates


def agree(context: VotersContext, update: FencingTable) -> bool:
    """Add an update to the table, and send it to the acceptors. Return whether a quorum has it by now.

    This is idempotent. The caller repeats it until it returns True.
    """
    add(context, update)
    if is_agreed(context, update):
        return True
    _replicate(context, context.view.fencing_table.acceptors.ids, update)
    return False


def _replicate(context: Context, ids: Group, update: FencingTable) -> None:
    """Send our whole table to those of the nodes that have not reported the update."""
    view = context.view
    every_ms = retry_ms(context)
    for node_id in sorted(ids & view.nodes.keys()):
        node = view.nodes[node_id]
        if listens(view, node) and not _has_saved(context, update, node):
            sent = exchange.last_sent(node, MODULE_ID)
            # While the update is in flight, other changes to the table are no reason to send it again.
            in_flight = sent if isinstance(sent, FencingTable) and sent.includes(update) else None
            exchange.send_status(
                context,
                node,
                MODULE_ID,
                view.fencing_table,
                QUESTION,
                every_ms=every_ms,
                change_key=in_flight,
            )


def is_agreed(context: Context, update: FencingTable) -> bool:
    """Whether a quorum of the acceptors has saved the update, or the cluster has no acceptors.

    A member of a self-managing cluster may have missed the appointment of the first acceptors. So it believes
    that there are none only after hearing from a quorum of the voters.
    """
    view = context.view
    if view.fencing_table.acceptors.ids or not view.is_self_managing:
        return is_majority_where(view, partial(_has_saved, context, update))

    def has_reported(node: Node) -> bool:
        has_no_table = bool(node.contact.data_received_ms) and not _has_layout(node)
        return node.is_myself or node.fencing_table is not None or has_no_table

    return view.is_majority_where(has_reported)


def _has_saved(context: Context, update: FencingTable, node: Node) -> bool:
    """Whether a node's copy includes the update. Ours does not count while we cannot save nodes.conf."""
    table = (
        context.view.fencing_table
        if node.is_myself and context.health is not Health.UNSAVED
        else node.fencing_table
    )
    return table is not None and table.includes(update)


def add(context: VotersContext, update: FencingTable, *, fsync: bool = True) -> None:
    """Merge an update into our copy, and save it. Does nothing in a cluster without a layout."""
    view = context.view
    if not view.is_self_managing:
        return
    old = view.fencing_table
    # Prune even if nothing is new. Otherwise we would exchange copies for ever with peers that have pruned.
    new = _without_removed_shards(view, old.merge(update))
    if new == old:
        return
    view.fencing_table = new
    context.persist(fsync=fsync)
    if new.ballot != old.ballot:
        reconfiguration.back_off(context, context.acceptor_change)
    if new.acceptors.groups != old.acceptors.groups and not new.acceptors.is_joint:
        names = ", ".join(sorted(new.acceptors.ids)) or "nobody, until all nodes run Shoal"
        context.log(Level.NOTICE, f"The keepers of the fencing table are now {names}.")


def _without_removed_shards(view: ClusterView, table: FencingTable) -> FencingTable:
    """Drop the entries of shards that have no known node, provided that other shards serve all slots."""
    known = {node.shard_id for node in view.nodes.values()}
    if table.shards.keys() <= known:
        return table
    served = sum(node.slot_bits for node in view.nodes.values() if _has_confirmed_shard(node))
    if served != ALL_SLOTS:
        return table
    return table._replace(shards={shard: entry for shard, entry in table.shards.items() if shard in known})


def _has_confirmed_shard(node: Node) -> bool:
    """Whether a working node has told us its shard ID, and has replied since we added or loaded it."""
    has_replied = node.is_myself or node.contact.pong_received_ms > node.created_ms
    return node.is_working and has_replied and bool(node.shard_id) and not node.has_made_up_shard


def outdate_migration(context: VotersContext, slot: int) -> None:
    """Fence the slot's last atomic migration, because the slot has since moved here key by key.

    The recorded epoch rises by one. Using our own epoch would give the table an entry for each slot.
    """
    slot_bit = 1 << slot
    for migration in context.view.fencing_table.migrations:
        if (
            migration.source_shard
            and migration.slots & slot_bit
            and migration.epoch < context.myself.config_epoch
        ):
            fence = MigrationEntry(epoch=migration.epoch + 1, target_epoch=0, source_shard="", slots=slot_bit)
            add(context, FencingTable(migrations=(fence,)), fsync=False)


def drop_member(context: VotersContext, node_id: str) -> None:
    """Remove a forgotten node from the recorded members of all shards, so that none waits for it."""
    shards = context.view.fencing_table.shards.items()
    add(
        context,
        FencingTable({shard: entry._replace(members=entry.members - {node_id}) for shard, entry in shards}),
    )


# Anti-entropy


def receive(context: VotersContext, sender: Node, message: Module, link: Link) -> None:
    """Merge a peer's copy of the table, and reply with ours if asked.

    The peer may send only a digest. If that is the digest of our copy, it stands for that copy. Otherwise we
    start an exchange of the full copies.
    """
    view = context.view
    text = message.payload.decode("latin-1")
    is_digest = text.startswith(DIGEST_PREFIX)
    if is_digest and text != _digest(view.fencing_table):
        exchange.send_status(context, sender, MODULE_ID, view.fencing_table, QUESTION, every_ms=0)
        return
    try:
        table = view.fencing_table if is_digest else parse_fencing_table(text)
    except ValueError:
        return
    add(context, table)
    if link.id == sender.connection.inbound_link:
        # One object is quicker to compare.
        sender.fencing_table = view.fencing_table if table == view.fencing_table else table
    if message.kind == QUESTION and view.is_self_managing:
        # A reply is not acknowledged, so `_replicate` must not take it for an update in flight.
        sent = exchange.last_sent(sender, MODULE_ID) or ""
        exchange.send_status(
            context, sender, MODULE_ID, text if is_digest else view.fencing_table, every_ms=0, change_key=sent
        )
    if view.handoffs:
        context.changed()  # wakes the server, whose claim may be waiting for this
    follow_voters(context)


def _digest(table: FencingTable) -> str:
    return DIGEST_PREFIX + sha256(table.encode()).hexdigest()


def spread(context: Context) -> None:
    """Send our table's digest on new links, and to a few peers whose copy differed. Runs periodically."""
    view = context.view
    if not view.is_self_managing:
        return
    exchanges = 0
    digest = ""  # most sweeps need none
    for node in view.others():
        if not listens(view, node):
            continue
        sent = exchange.last_sent(node, MODULE_ID)
        needs_repair = (
            exchanges < EXCHANGES_PER_SWEEP and node.is_working and node.fencing_table != view.fencing_table
        )
        if sent is None or needs_repair:
            digest = digest or _digest(view.fencing_table)
            if exchange.send_status(
                context, node, MODULE_ID, digest, QUESTION, every_ms=retry_ms(context), change_key=sent
            ):
                exchanges += 1


def listens(view: ClusterView, node: Node) -> bool:
    """Whether a node accepts our packets about the table. One that opens no link to us does not know us."""
    return _has_layout(node) and node.connected and node.connection.inbound_link in view.links


# Reconfiguration


def follow_voters(context: VotersContext) -> None:
    """Reconfigure the acceptors to match the voters, if that is this node's job.

    It is the job of the coordinator, of a node that has begun a change, and of one on which an operator has
    forced it with CLUSTER FORGET, BUMPEPOCH or FAILOVER TAKEOVER. Runs periodically, and when the table or
    the topology changes.
    """
    view = context.view
    if not view.may_manage_cluster:
        return
    change = context.acceptor_change
    ballot = view.fencing_table.ballot
    acceptors = view.fencing_table.acceptors
    is_ballot_finished = acceptors.ballot == ballot and not acceptors.is_joint and acceptors.step > 0
    has_own_change = ballot == change.own_ballot and not is_ballot_finished
    if not (change.is_forced or has_own_change or coordinator(view).is_myself):
        return
    has_proposer_failed = ballot.node in view.nodes and view.nodes[ballot.node].fail
    if is_ballot_finished or has_proposer_failed:
        change.next_ballot_ms = 0  # there is no rival to wait for, and the next failover may be near
    _reconfigure(context, _wanted(view))


def _reconfigure(context: VotersContext, wanted: Group) -> None:
    """Take all steps towards the wanted acceptors that are possible now, and replicate the last one."""
    view = context.view
    change = context.acceptor_change
    is_confirmed = partial(_is_confirmed, context)
    while step := reconfiguration.next_step(
        context, change, view.fencing_table.ballot, view.fencing_table.acceptors, wanted, is_confirmed
    ):
        ballot, acceptors = step
        add(context, FencingTable(ballot=ballot, acceptors=acceptors))
    update = FencingTable(ballot=view.fencing_table.ballot, acceptors=view.fencing_table.acceptors)
    is_final = update.acceptors.groups == (wanted,)
    if not view.fencing_table.has_started and not is_final:
        _replicate(context, frozenset(view.nodes), update)  # all must confirm before a rival's backoff ends
    if agree(context, update) and is_final and not why_no_majority(view) and not context.takeover_ms:
        change.is_forced = False


def awaits_successor(context: VotersContext, successor: Node) -> bool:
    """Whether this former primary should keep running, because the acceptors have yet to follow its handover.

    The change may need its consent, for example if all primaries stop at once.
    """
    view = context.view
    acceptors = view.fencing_table.acceptors
    if view.myself.id not in acceptors.ids or why_no_majority(view):
        return False
    if not view.votes(view.myself):
        return True
    has_joined = all(successor.id in group for group in (*acceptors.groups, *view.voter_groups))
    return not has_joined and successor.id in selection.wanted_group(context)


def coordinator(view: ClusterView) -> Node:
    """Return the node that reconfigures the acceptors and compacts the table. Nodes may disagree about it."""
    nodes = (
        node for node in view.nodes.values() if node.is_myself or (_has_layout(node) and node.is_working)
    )
    return min(nodes, key=lambda node: (not node.owns_slots, node.id))


def _wanted(view: ClusterView) -> Group:
    """Return the nodes that should keep the table: the voters, once a majority of them is ready.

    There are no acceptors until all nodes have reported a copy, and none while another server is a member.
    """
    current = view.fencing_table.acceptors.groups[-1]
    voters = view.voter_groups[-1]
    peers = view.others()
    if any(node.is_other_server for node in peers):
        return NOBODY
    if current == NOBODY and not all(node.fencing_table or node.handshake for node in peers):
        return NOBODY
    is_ready = _is_majority_of(
        view, voters, lambda node: node.is_myself or (node.fencing_table and node.is_working)
    )
    return voters if is_ready else current


def _is_confirmed(context: VotersContext, holding: VoterList | None) -> bool:
    """Whether a quorum of the acceptors has saved the current ballot and, if one is given, this list.

    All nodes must confirm the first acceptors, so that each asks them from then on.
    """
    view = context.view
    update = FencingTable(ballot=view.fencing_table.ballot, acceptors=holding or VoterList())
    supporters = {
        node.id for node in view.nodes.values() if _has_saved(context, update, node) or node.handshake
    }
    gone = _not_awaited(context)
    if not view.fencing_table.has_started and view.nodes.keys() - supporters - gone:
        return False
    return quorum.can_reconfigure(view.fencing_table.acceptors.groups, supporters, gone)


def _not_awaited(context: VotersContext) -> set[str]:
    """Return the IDs of the nodes that a reconfiguration does not wait for.

    It never waits for other servers. It also skips timed-out and unknown nodes, if it is forced or
    no durable shard depends on the table.
    """
    view = context.view
    ids = {node.id for node in view.others() if node.is_other_server}
    has_durable_shard = any(entry.members for entry in view.fencing_table.shards.values())
    if context.acceptor_change.is_forced or not has_durable_shard:
        ids |= {node.id for node in view.others() if node.has_timed_out}
        ids |= view.fencing_table.acceptors.ids - view.nodes.keys()
    return ids
