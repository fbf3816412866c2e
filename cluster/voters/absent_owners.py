"""A new voter learns of the elections whose winners are down or stalled.

How it arises: a shard fails over while a node is down, or before it joins. Then the winner stops too. Only a
node itself announces its claim, so this node does not know of the new owner.
Why it matters: as a voter, it would confirm the replaced primary, whose writes the winner's return discards.
The rule: two kinds of messages precede each vote and each change of the voter list, on the same link.
- The *claims* of all other primaries.
- The *records* of the replicas that may have won, or may still win (see failover/open_elections.py).
An election and a change of the list both need a majority, of which at least one node has voted in the
failover. Each message introduces the nodes that it names, because the receiver may never have met them.
A primary also gets a vote with its first slots, which need no majority. So their source sends both messages
ahead. It may have missed the failover itself, so each voter sends them too, in reply to the first claim.
The saved records also precede each reply to the ping of a node without a vote.
"""

from __future__ import annotations

from collections.abc import Collection

from shoal.cluster.bus.messages import Module
from shoal.cluster.slot_sets import ranges_of, without
from shoal.cluster.state.context import Context
from shoal.cluster.state.health import MODULE_ID, MessageKind
from shoal.cluster.state.node import Link, Node


def send_before_vote(context: Context, candidate: Node, link: Link | None) -> None:
    """Send the claims to a candidate, and the records if only its win will make it a voter.

    The open elections of its own shard are left out, because our vote has already decided between those.
    """
    send_claims(context, link, _claims(context, candidate))
    if not context.view.votes(candidate):
        in_other_shards = [node for node in undecided(context) if node.primary is not candidate.primary]
        for record in _records(context, in_other_shards):
            context.send(link, record, even_if_feigning=True)


def send_before_list(context: Context, receiver: Node) -> None:
    """Send the claims ahead of a list of IDs, and the records if that list is part of a change.

    Outside a change, a voter gets no records, because one that only a minority has must not keep the shard
    down. Once it has reported our list, it knows us and drops none of our packets. It then gets the claims
    only once more on each link, and whenever they change.
    """
    link = receiver.link
    assert link is not None, "a status is due only on an open link"
    voters = context.view.voters
    theirs = receiver.voter_status
    is_change = voters.is_joint or (theirs is not None and theirs.voters != voters)
    claims = _claims(context, receiver)
    if is_change or theirs is None:
        send_claims(context, link, claims)
    elif claims != link.sent_claims:
        link.sent_claims = claims
        send_claims(context, link, claims)
    if is_change:
        for record in _records(context, undecided(context)):
            context.send(link, record)


def send_before_slots(context: Context, target: Node) -> None:
    """Send the claims and the records to the target of a migration, if that may make it a voter."""
    if not context.view.votes(target):
        _send_all(context, target, target.link)


def receive_ping(context: Context, sender: Node, link: Link) -> None:
    """On a voter: answer an empty primary's first claim, once it is applied, with the claims and records."""
    if sender.awaits_first_slots and sender.owns_slots and context.view.votes(context.myself):
        _send_all(context, sender, link)
    sender.awaits_first_slots = sender.is_primary and not sender.slot_count


def _send_all(context: Context, receiver: Node, link: Link | None) -> None:
    send_claims(context, link, _claims(context, receiver))
    for record in _records(context, undecided(context)):
        context.send(link, record)


def send_before_pong(context: Context, receiver: Node | None, link: Link) -> None:
    """Send the records to a node without a vote."""
    if context.may_have_records and receiver is not None and not context.view.votes(receiver):
        context.may_have_records = any(node.may_have_won for node in context.view.others())
        for record in _records(context):
            context.send(link, record)


def send_claims(context: Context, link: Link | None, claims: bytes) -> None:
    """Send the claims in one message. With an UPDATE for each, an election would take n² packets."""
    if claims:
        message = Module(context.header(), MODULE_ID, MessageKind.CLAIMS, claims)
        context.send(link, message, even_if_feigning=True)  # such a node still votes


def _claims(context: Context, receiver: Node) -> bytes:
    """Encode the claims of the other primaries, as lines like `ID EPOCH 0-9:20-29`.

    We cannot tell which of them matter. An owner with a live link may have stalled, and we may never have met
    the node that it has replaced. The receiver's own shard is left out. A node of that shard shows its
    outdated claim in each ping, and gets an UPDATE for that.
    """
    unclaimed = context.view.unclaimed_bits
    lines = []
    for owner in context.view.others():
        if not owner.owns_slots or owner is receiver.shard_primary or owner.is_in_shard_of(receiver):
            continue
        ranges = owner.slot_ranges()
        if owner.slot_bits & unclaimed:
            ranges = ranges_of(without(owner.slot_bits, unclaimed))
        if slots := ":".join(f"{first}-{last}" for first, last in ranges):
            lines.append(f"{owner.id} {owner.config_epoch} {slots}")
    return "\n".join(lines).encode()


def _records(context: Context, may_win: Collection[Node] = ()) -> list[Module]:
    """Build a message for each replica that may have won, or that still `may_win`."""
    records = []
    for node in context.view.others():
        if (node.may_have_won or node in may_win) and node.primary is not None:
            epoch = node.request_epoch or context.view.current_epoch
            payload = f"{node.id} {node.primary.id} {epoch}".encode()
            records.append(Module(context.header(), MODULE_ID, MessageKind.MAY_HAVE_WON, payload))
    return records


def undecided(context: Context) -> list[Node]:
    """Return the candidates of which we would save a record if we stopped now.

    Durable mode needs no record, because its terms show whether a winner has confirmed a write.
    """
    return [] if context.is_durable else candidates(context, context.now_ms)


def candidates(context: Context, now_ms: int) -> list[Node]:
    """Return the replicas that may still win with the votes that they have requested.

    One that has exited would have announced a win before its links closed.
    """
    view = context.view
    expired_ms = max(now_ms - context.settings.vote_wait_ms, 0)
    recent = [node for node in view.others() if node.requested_votes_ms > expired_ms]
    running = [node for node in recent if node.is_replica and view.has_live_link(node)]
    return [node for node in running if not _is_partitioned(context, node, now_ms)]


def _is_partitioned(context: Context, candidate: Node, now_ms: int) -> bool:
    """Whether it has timed out. A flag alone may be from before its restart, since only a PONG clears it."""
    return candidate.is_failing and now_ms - candidate.data_received_ms >= context.settings.node_timeout_ms
