"""A new voter learns of the elections whose winners are down or stalled.

How it arises: a shard fails over while a node is down, or before it joins. Then the winner stops too. Only a
node itself announces its claim, so this node does not know of the new owner.
Why it matters: as a voter, it would confirm the replaced primary, whose writes the winner's return discards.
The rule: two kinds of messages precede each vote and each change of the voter list, on the same link.
- The claims of all other primaries.
- The records of all shards, with the epochs of their elections (see health/records.py).
An election and a change of the list both need a majority, of which at least one node has voted in the
failover. The claims introduce the nodes that they name, because the receiver may never have met them.
A primary also gets a vote with its first slots, which need no majority. So their source sends both messages
ahead. It may have missed the failover itself, so each voter sends them too, in reply to the first claim.
"""

from __future__ import annotations

from shoal.cluster.bus.messages import Module
from shoal.cluster.health import records
from shoal.cluster.slot_sets import ranges_of, without
from shoal.cluster.state.context import Context
from shoal.cluster.state.health import MODULE_ID, MessageKind
from shoal.cluster.state.node import Link, Node


def send_before_vote(context: Context, candidate: Node, link: Link | None) -> None:
    """Send a candidate the claims and its shard's record, or all records if its win makes it a voter."""
    send_claims(context, link, _claims(context, candidate))
    if not context.view.votes(candidate):
        records.send_all(context, candidate, link)
    elif not candidate.is_other_server:
        records.send_shards(context, {candidate.shard_id}, link)


def send_before_request(context: Context) -> None:
    """Send the claims ahead of a request for votes, so that each voter knows who votes beside it."""
    view = context.view
    if not context.is_durable and not all(view.voters.groups):
        for voter in view.others():
            if view.votes(voter) and voter.runs_shoal:
                send_claims(context, voter.link, _claims(context, voter))


def send_before_list(context: Context, receiver: Node) -> None:
    """Send the claims ahead of a list of IDs, and the records if that list is part of a change.

    Once a voter has reported our list, it knows us and drops none of our packets. It then gets the claims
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
        records.send_all(context, receiver, link)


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
    records.send_all(context, receiver, link)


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
