"""Keeps and spreads each shard's record, and the epoch of its latest election.

Both only grow, so nodes may pass them on in any order. leader.py writes the record, and copy_status.py judges
by it. A leader sends its record to all nodes, and while it is away, they relay that to its shard.
It goes ahead of a ping or a vote on the same link, so that whoever acts on that packet has it already.
"""

from __future__ import annotations

from collections.abc import Collection

from shoal.cluster import exchange
from shoal.cluster.bus.messages import Module
from shoal.cluster.state import positions
from shoal.cluster.state.context import Context
from shoal.cluster.state.node import Link, Node
from shoal.cluster.state.positions import Order
from shoal.cluster.state.shard_records import (
    CONFIRMATION,
    MODULE_ID,
    ElectionEpochs,
    Records,
    ShardRecord,
    Stage,
    format_records,
    parse_records,
)
from shoal.cluster.state.stop_records import Restart, format_numbers, parse_numbers
from shoal.cluster.state.view import ClusterView

QUESTION_EVERY_MS = 250

# Reading


def own(context: Context) -> ShardRecord | None:
    """Return the newest record of this node's shard."""
    return context.view.records.get(context.myself.shard_id)


def of_primary(context: Context) -> ShardRecord | None:
    """Return our shard's record if our primary has written it. A predecessor's omits its writes."""
    record = own(context)
    return record if record is not None and record.leader == context.myself.shard_primary.id else None


def compare(context: Context, record: ShardRecord | None) -> Order:
    """Compare this node's copy with the position of a record."""
    if record is None:
        return Order.UNKNOWN
    return positions.compare(context.dataset.segments(), record.position)


def is_mixed(view: ClusterView) -> bool:
    """Whether a member keeps no records. No majority then guarantees that a closed one is the newest."""
    return any(node.is_other_server for node in view.others())


def has_later_election(view: ClusterView, primary: Node) -> bool:
    """Whether a node of this primary's shard may have won an election that no claim has shown us."""
    if view.election_epochs.get(primary.shard_id, 0) > primary.config_epoch:
        return True
    record = view.records.get(primary.shard_id)
    if record is None or record.may_be_replaced_by(primary.id, primary.config_epoch):
        return False
    writer = view.nodes.get(record.leader)
    return writer is None or writer is primary or not (writer.owns_slots and writer.is_in_shard_of(primary))


def may_have_lost_vote(view: ClusterView, voter: Node) -> bool:
    """Whether a voter may have a successor that we have not heard of, and that votes in its place.

    A majority with the one and a majority with the other need not have a node in common.
    """
    return not all(view.voters.groups) and has_later_election(view, voter) and not is_mixed(view)


def has_moved_on(view: ClusterView, primary: Node, replica: Node) -> bool:
    """Whether a primary has led another shard since this replica's, as after a reset that kept its ID."""
    if primary.is_in_shard_of(replica):
        return False
    old = view.records.get(replica.shard_id)
    new = view.records.get(primary.shard_id)
    if old is None or old.leader != primary.id:
        return False
    return old.is_closed or (new is not None and new.leader == primary.id)


def awaited_leader(context: Context) -> Node | None:
    """Return the node that may have replaced our primary and taken writes, until it shows whether it has."""
    record = own(context)
    primary = context.myself.shard_primary
    if record is None or record.epoch <= primary.config_epoch:
        return None
    leader = context.view.nodes.get(record.leader)
    if leader is None or leader is primary or leader.is_myself:
        return None
    if leader.owns_slots or leader.contact.data_received_ms:
        return None
    return None if record.is_closed and compare(context, record) is Order.COVERS else leader


# Changing


def store(context: Context, record: ShardRecord) -> None:
    """Adopt a record unless we have a newer one.

    The save cannot wait if our own next start or a later election depends on it.
    """
    view = context.view
    previous = view.records.get(record.shard)
    if not record.is_newer_than(previous):
        return
    view.records[record.shard] = record
    if view.election_epochs.get(record.shard, 0) <= record.epoch:
        view.election_epochs.pop(record.shard, None)  # the record's own epoch now outranks as much
    is_own = record.shard == context.myself.shard_id
    context.persist(fsync=is_own or record.is_saved or _has_opened(previous, record))


def _has_opened(previous: ShardRecord | None, record: ShardRecord) -> bool:
    """Whether an open record replaces a closed one, which may be among the versions that we have missed."""
    if previous is None or record.is_closed:
        return False
    return previous.is_closed or (previous.epoch, previous.serial + 1) != (record.epoch, record.serial)


def note_request(context: Context, candidate: Node, epoch: int) -> None:
    """Remember the epoch of a request for votes that we grant, or could grant if we became a voter."""
    shard = candidate.shard_id or candidate.shard_primary.shard_id
    if shard and not context.is_durable:
        _raise_election_epoch(context, shard, epoch)


def _raise_election_epoch(context: Context, shard: str, epoch: int) -> None:
    view = context.view
    record = view.records.get(shard)
    if epoch > max(view.election_epochs.get(shard, 0), record.epoch if record else 0):
        view.election_epochs[shard] = epoch
        context.persist()


def forget_node(context: Context, node: Node) -> None:
    """Forget a removed node's shard, unless another node is left in it."""
    view = context.view
    if not any(other.shard_id == node.shard_id for other in view.nodes.values()):
        view.records.pop(node.shard_id, None)
        view.election_epochs.pop(node.shard_id, None)


# Sending


def send_news(context: Context, receiver: Node | None, link: Link | None) -> None:
    """Send what a node may have missed, unless this link has carried it already.

    A leader that is opening its record asks for a reply, and repeats that until it has one.
    """
    view = context.view
    if receiver is None or link is None or not link.connected or view.feigns_failure:
        return
    if not receiver.runs_shoal:
        return
    sent, sent_ms = link.sent_statuses.get(MODULE_ID, (None, 0))
    ours = of_primary(context) if link.is_outbound and context.myself.is_primary else None
    theirs = _record_to_relay(view, receiver)
    epoch = view.election_epochs.get(receiver.shard_id)
    change_key = ours, theirs, epoch, link.peer_knows_us  # a peer drops the packets of a stranger
    needs_reply = ours is not None and _is_confirmation_due(context, receiver)
    if sent == change_key and not (needs_reply and context.now_ms >= sent_ms + QUESTION_EVERY_MS):
        return
    link.sent_statuses[MODULE_ID] = change_key, context.now_ms
    news = tuple([record for record in dict.fromkeys((ours, theirs)) if record is not None])
    epochs = () if epoch is None else ((receiver.shard_id, epoch),)
    kind = exchange.QUESTION if needs_reply else exchange.REPORT
    if news or epochs:
        context.send(link, _message(context, news, epochs, kind))


def _record_to_relay(view: ClusterView, receiver: Node) -> ShardRecord | None:
    """Return the record of a node's shard, unless its leader works and so sends that itself.

    A primary that is back from a clean stop gets it too, because its whole folder may be old.
    """
    record = view.records.get(receiver.shard_id)
    leader = view.nodes.get(record.leader) if record is not None else None
    is_sent_by_leader = leader is not None and leader.is_primary and leader.is_working
    return None if is_sent_by_leader and not receiver.has_resumed else record


def _is_confirmation_due(context: Context, receiver: Node) -> bool:
    tenure = context.tenure
    is_opening = tenure.stage is Stage.OPENING
    return is_opening and receiver.id not in tenure.confirmed_by and context.view.votes(receiver)


def announce(context: Context) -> None:
    """Send the news to all nodes."""
    for node in context.view.others():
        send_news(context, node, node.link)


def send_all(context: Context, receiver: Node, link: Link | None) -> None:
    """Send all shards' records to a node that may become a voter. We may not have had its version yet."""
    view = context.view
    if not receiver.is_other_server:
        send_shards(context, view.records.keys(), link)


def send_shards(
    context: Context, shards: Collection[str], link: Link | None, kind: int = exchange.REPORT
) -> None:
    """Send what we know of these shards. A primary that feigns failure still votes, so it does this too."""
    if message := message_about(context, shards, kind):
        context.send(link, message, even_if_feigning=True)


def message_about(context: Context, shards: Collection[str], kind: int = exchange.REPORT) -> Module | None:
    """Build a message with the records of these shards, unless there is nothing to tell.

    It has the elections of all shards, because each may have cost a voter its vote.
    """
    view = context.view
    known = tuple([view.records[shard] for shard in sorted(shards) if shard in view.records])
    epochs = tuple(view.election_epochs.items())
    return _message(context, known, epochs, kind) if known or epochs else None


def _message(context: Context, records: Records, epochs: ElectionEpochs, kind: int) -> Module:
    payload = f"{format_records(records)} {format_numbers(epochs)}"
    return Module(context.header(), MODULE_ID, kind, payload.encode())


# Receiving


def receive(context: Context, message: Module, link: Link) -> Records:
    """Merge a message into the view, reply if it asks for that, and return its records.

    A malformed message is ignored. So is an epoch beyond the sender's own, which no election can have had.
    """
    try:
        records_text, epochs_text = message.payload.decode("ascii").split(" ")
        records = parse_records(records_text)
        epochs = parse_numbers(epochs_text)
    except ValueError:
        return ()
    for record in records:
        if record.epoch <= context.view.current_epoch:
            store(context, record)
    for shard, epoch in epochs:
        _raise_election_epoch(context, shard, min(epoch, context.view.current_epoch))
    # A restarted primary that no majority has confirmed yet may have lost its vote to a successor.
    may_be_replaced = context.startup.restart is Restart.CLEAN and context.awaits_majority
    if message.kind == exchange.QUESTION and not may_be_replaced:
        context.persist(fsync=True)
        send_shards(context, {record.shard for record in records}, link, CONFIRMATION)
    return records
