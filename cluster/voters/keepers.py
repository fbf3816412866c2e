"""A majority of named nodes, the keepers, saves the cluster record.

How it arises: a node returns after a long absence. The nodes that have gone on without it may be down, or
unknown to it. The primaries cannot speak for them, because they change without an agreement.
Why it matters: the node would take over its old shard or claim its old slots, and so discard newer writes.
The rule: a node first adds what it is about to do to the record. That is *agreed* once a majority of the
keepers has saved it. Their replies carry their own copies. So of two nodes with an agreement, at least one
knows of the other, and can give way. The keepers are the voters by id, and change as in reconfiguration.py.
Why it ends: a keeper refuses nothing, so an agreement takes one round trip.

docs/internals/record.md has the whole argument.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from hashlib import sha256

from shoal.cluster.bus.messages import Module
from shoal.cluster.effects import Level
from shoal.cluster.membership import exchange
from shoal.cluster.membership.exchange import QUESTION, REPEAT_MS
from shoal.cluster.slot_sets import ALL_SLOTS
from shoal.cluster.state.context import Context
from shoal.cluster.state.health import Health
from shoal.cluster.state.record import MODULE_ID, Move, Record, parse_record
from shoal.cluster.state.view import ClusterView, Link, Node
from shoal.cluster.state.voter_list import Group, VoterList
from shoal.cluster.voters import reconfiguration

NOBODY: Group = frozenset()
DIGEST_PREFIX = "#"
EXCHANGES_PER_TICK = 3
"""A node asks only a few peers at once, because most will get a change from elsewhere meanwhile."""


def is_in_force(view: ClusterView) -> bool:
    """Whether every node asks the keepers, so that the record can bar one."""
    return all(view.record.keepers.groups) and not any(map(_is_too_old, view.nodes.values()))


def is_majority_where(view: ClusterView, condition: Callable[[Node], object]) -> bool:
    """Whether a majority of the keepers meets the condition. True if there are none."""
    return all(_is_majority_of(view, group, condition) for group in view.record.keepers.groups if group)


def _is_majority_of(view: ClusterView, group: Group, condition: Callable[[Node], object]) -> bool:
    return 2 * sum(bool(condition(view.nodes[each])) for each in group & view.nodes.keys()) > len(group)


def why_no_majority(view: ClusterView) -> str:
    if is_majority_where(view, lambda node: node.is_working):
        return ""
    silent = view.record.keepers.ids - {node.id for node in view.nodes.values() if node.is_working}
    return (
        f"too few keepers of the cluster record answer. Start {', '.join(sorted(silent))},"
        " or send CLUSTER FORGET if they are gone for good"
    )


def _is_too_old(node: Node) -> bool:
    """Shoal 0.3 shows that in its notices, and other servers in their pings."""
    is_foreign = node.reports_sync and not node.counts_absence
    return is_foreign or (node.spec is not None and not node.knows_record)


# Agreements


def agree(context: Context, news: Record) -> bool:
    """Add to the record, ask the keepers, and return whether that is agreed by now."""
    add(context, news)
    if is_agreed(context, news):
        return True
    _ask(context, context.view.record.keepers.ids, news)
    return False


def _ask(context: Context, ids: Group, news: Record) -> None:
    view = context.view
    for node_id in sorted(ids & view.nodes.keys()):
        if listens(view, node := view.nodes[node_id]) and not _has(context, news, node):
            told = exchange.last_told(node, MODULE_ID)
            told = told if isinstance(told, Record) and told.includes(news) else None
            exchange.tell(context, node, MODULE_ID, view.record, QUESTION, every_ms=REPEAT_MS, news=told)


def is_agreed(context: Context, news: Record) -> bool:
    """A node without keepers may have missed their start. A majority of the voters would tell it."""
    view = context.view
    if view.record.keepers.ids or view.spec is None:
        return is_majority_where(view, partial(_has, context, news))
    return view.is_majority_where(
        lambda node: node.is_myself or node.record or (node.data_received_ms and not node.knows_record)
    )


def _has(context: Context, news: Record, node: Node) -> bool:
    record = context.view.record if node.is_myself and context.health is not Health.UNSAVED else node.record
    return record is not None and record.includes(news)


def add(context: Context, news: Record, *, fsync: bool = True) -> None:
    """Only a cluster with a layout has a record."""
    view, old = context.view, context.view.record
    if view.spec is None:
        return
    # Prune even if nothing is new. Otherwise we would exchange copies for ever with peers that have pruned.
    new = _without_former_shards(view, old.merge(news))
    if new == old:
        return
    view.record = new
    context.persist(fsync=fsync)
    if new.ballot != old.ballot:
        reconfiguration.back_off(context, context.keeper_change)
    if new.keepers.groups != old.keepers.groups and len(new.keepers.groups) == 1:
        names = ", ".join(sorted(new.keepers.ids)) or "nobody, until all nodes run Shoal 0.4 or later"
        context.log(Level.NOTICE, f"The cluster record is now kept by {names}.")


def _without_former_shards(view: ClusterView, record: Record) -> Record:
    """A shard has ended if none of our nodes is in it, and nodes that answer have all the slots."""
    known = {node.shard_id for node in view.nodes.values()}
    if record.shards.keys() <= known:
        return record
    heard = (n for n in view.nodes.values() if n.is_working and n.shard_id and not n.has_made_up_shard)
    served = sum(n.slot_bits for n in heard if n.is_myself or n.pong_received_ms > n.created_ms)
    if served != ALL_SLOTS:
        return record
    return record._replace(shards={shard: entry for shard, entry in record.shards.items() if shard in known})


def outdate_move(context: Context, slot: int) -> None:
    """The slot has moved key by key. Its own epoch would give the record an entry for each slot."""
    for move in context.view.record.moves:
        if move.source_shard and move.slots >> slot & 1 and move.epoch < context.myself.config_epoch:
            add(context, Record(moves=(Move(move.epoch + 1, 0, "", 1 << slot),)), fsync=False)


def drop_member(context: Context, node_id: str) -> None:
    """No shard waits for a forgotten node."""
    shards = context.view.record.shards.items()
    add(context, Record({key: each._replace(members=each.members - {node_id}) for key, each in shards}))


# Spreading it


def receive(context: Context, sender: Node, message: Module, link: Link) -> None:
    """A digest stands for our own copy. If it is another, we exchange the copies."""
    view, text = context.view, message.payload.decode("latin-1")
    is_digest = text.startswith(DIGEST_PREFIX)
    if is_digest and text != _digest(view.record):
        exchange.tell(context, sender, MODULE_ID, view.record, QUESTION, every_ms=0)
        return
    try:
        record = view.record if is_digest else parse_record(text)
    except ValueError:
        return
    add(context, record)
    if link.id == sender.inbound_link:
        sender.record = view.record if record == view.record else record  # one object is quicker to compare
    if message.kind == QUESTION and view.spec is not None:
        told = exchange.last_told(sender, MODULE_ID) or ""
        exchange.tell(context, sender, MODULE_ID, text if is_digest else view.record, every_ms=0, news=told)
    if view.handoffs:
        context.changed()  # wakes the server, whose claim may be waiting for this
    follow_voters(context)


def _digest(record: Record) -> str:
    return DIGEST_PREFIX + sha256(record.encode()).hexdigest()


def spread(context: Context) -> None:
    """Runs in each sweep. Most nodes have a change from elsewhere by now, so a digest comes first."""
    view, count, digest = context.view, 0, ""
    for node in filter(partial(listens, view), view.others()) if view.spec is not None else ():
        told = exchange.last_told(node, MODULE_ID)
        if told is None or (count < EXCHANGES_PER_TICK and node.is_working and node.record != view.record):
            digest = digest or _digest(view.record)
            count += exchange.tell(context, node, MODULE_ID, digest, QUESTION, every_ms=REPEAT_MS, news=told)


def listens(view: ClusterView, node: Node) -> bool:
    """Whether a node accepts our packets about the record. One that opens no link to us does not know us."""
    return node.knows_record and node.connected and node.inbound_link in view.links


# Changing the keepers


def follow_voters(context: Context) -> None:
    """Change the keepers if that is our job. Runs in each sweep, and when the record or topology changes."""
    view, change = context.view, context.keeper_change
    if view.spec is None or view.awaiting_failover:
        return
    ballot, keepers = view.record.ballot, view.record.keepers
    has_ended = keepers.ballot == ballot and len(keepers.groups) == 1 and keepers.step > 0
    has_own_change = ballot == change.own_ballot and not has_ended
    if not (change.is_forced or has_own_change or coordinator(view).is_myself):
        return
    if has_ended or (ballot.node in view.nodes and view.nodes[ballot.node].fail):
        change.next_ballot_ms = 0  # there is no rival to wait for, and the next failover may be near
    wanted, is_confirmed = _wanted(view), partial(_is_confirmed, context)
    while step := reconfiguration.next_step(
        context, change, view.record.ballot, view.record.keepers, wanted, is_confirmed
    ):
        add(context, Record(ballot=step[0], keepers=step[1]))
    keepers = view.record.keepers
    news = Record(ballot=view.record.ballot, keepers=keepers)
    if not view.record.has_started and keepers.groups != (wanted,):
        _ask(context, frozenset(view.nodes), news)  # all must consent before a rival loses patience
    if agree(context, news) and keepers.groups == (wanted,):
        change.is_forced &= bool(why_no_majority(view))


def coordinator(view: ClusterView) -> Node:
    """The node that changes the keepers and compacts the record. Nodes may disagree about it."""
    nodes = (
        node for node in view.nodes.values() if node.is_myself or (node.knows_record and node.is_working)
    )
    return min(nodes, key=lambda node: (not node.owns_slots, node.id))


def _wanted(view: ClusterView) -> Group:
    """The record starts when all nodes have it, and ends if one of an earlier version turns up."""
    current, voters = view.record.keepers.groups[-1], view.voter_groups[-1]
    if any(_is_too_old(node) or not (current or node.record or node.handshake) for node in view.others()):
        return NOBODY
    is_ready = _is_majority_of(view, voters, lambda node: node.is_myself or (node.record and node.is_working))
    return voters if is_ready else current


def _is_confirmed(context: Context, holding: VoterList | None) -> bool:
    """The first keepers need the consent of all nodes, so that each asks them from then on.

    Without a durable shard, or at an operator's word, the keepers that are left will do.
    """
    view = context.view
    ballot, groups = view.record.ballot, view.record.keepers.groups
    confirms = partial(_has, context, Record(ballot=ballot, keepers=holding or VoterList()))
    has_durable_shard = any(each.members for each in view.record.shards.values())
    may_skip = context.keeper_change.is_forced or not has_durable_shard
    gone = {node.id for node in view.others() if _is_too_old(node) or (may_skip and node.has_timed_out)}
    gone |= view.record.keepers.ids - view.nodes.keys() if may_skip else set()
    silent = {node.id for node in view.nodes.values() if not (confirms(node) or node.handshake)}
    if not view.record.has_started and silent - gone:
        return False
    willing = view.nodes.keys() - silent
    return all(2 * len(group & willing) > len(group) or group - gone <= willing for group in groups)
