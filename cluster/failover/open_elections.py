"""A node that stops does not forget an election that a replica may still win.

How it arises: a candidate gets its votes and stalls. The voters stop. It wins unheard, and stops too.
Why it matters: the voters would later confirm the old primary, or elect a sibling. Either the winner's writes
would be lost, or all those that follow, when the winner returns with its greater epoch.
The rule:
- Each node notes who requests votes. That includes the nodes without a vote, because they may get one.
- Before it stops, a node abstains, and asks each such candidate to cancel its attempt. The reply shows either
  a winner, or a replica that has dropped its votes. That replica may ask again at once.
- If a running candidate does not reply, nodes.conf says that it *may have won*. After its restart, the node
  neither confirms that candidate's primary, nor votes for a sibling.
- It passes that record on to the nodes that may replace it as a voter (see voters/absent_owners.py).
Why it ends: the candidate replies or is forgotten, or the other voters confirm its primary.
"""

from __future__ import annotations

from shoal.cluster.bus.extensions import MalformedPacket, node_id
from shoal.cluster.bus.messages import Header, MessageFlag
from shoal.cluster.effects import Level
from shoal.cluster.failover import voting
from shoal.cluster.failover.context import FailoverContext
from shoal.cluster.membership import forgetting, gossip, pings
from shoal.cluster.state.context import Context, Election, name_of
from shoal.cluster.state.node import Link, Node
from shoal.cluster.voters import absent_owners

# Before a stop


def cancel_all(context: FailoverContext, wait_ms: int) -> None:
    """Abstain, and ask the candidates to cancel their attempts, because this node is about to stop."""
    context.abstains_until_ms = context.now_ms + wait_ms
    for candidate in absent_owners.candidates(context, context.now_ms):
        context.log(Level.NOTICE, f"Asking {name_of(candidate)} to cancel its election before shutting down.")
        candidate.is_asked_to_cancel = True
        pings.send_ping(context, candidate)


def stop(context: Context) -> None:
    """Mark the remaining candidates, for the last save of nodes.conf."""
    for candidate in absent_owners.undecided(context):
        candidate.may_have_won = True
        context.may_have_records = True


# Packets


def receive_request(context: FailoverContext, candidate: Node, header: Header, link: Link) -> None:
    """Note a request for votes, and answer it, unless we abstain."""
    if context.now_ms < context.abstains_until_ms:
        return
    candidate.requested_votes_ms = context.now_ms
    candidate.is_asked_to_cancel = False  # a pending reply may be older than this request
    voting.grant_or_deny_vote(context, candidate, header, link)


def receive_record(context: Context, sender: Node, payload: bytes) -> None:
    """Handle another node's record, and add the nodes that it names.

    The record says whose replica the candidate is. Otherwise only its own ping would, and it is down.
    An obsolete record adds no node, because its primary may have been removed since.
    """
    try:
        candidate_id, primary_id = map(node_id, payload.split())
    except (MalformedPacket, ValueError):
        return
    nodes = context.view.nodes
    known = nodes.get(candidate_id)
    is_obsolete = _knows_better(context, known) if known else forgetting.is_forgotten(context, candidate_id)
    if is_obsolete or candidate_id == primary_id:
        return
    primary = nodes.get(primary_id) or gossip.add_by_id(context, primary_id, sender, is_replica=False)
    if primary is None or primary.is_myself or not primary.is_primary:
        return
    candidate = known or gossip.add_by_id(context, candidate_id, sender, is_replica=True)
    if candidate is None:
        return
    context.view.make_replica(candidate, primary)
    candidate.may_have_won = True
    context.may_have_records = True
    context.changed()
    context.persist(fsync=True)


def _knows_better(context: Context, candidate: Node) -> bool:
    """Whether we have a record or a claim of this node, have heard from it, or wait for it as its primary."""
    has_heard = candidate.data_received_ms > candidate.created_ms  # adding a node sets both
    is_ours = candidate.is_myself or candidate.primary is context.myself
    return candidate.may_have_won or candidate.owns_slots or has_heard or is_ours


def receive_header(context: Context, sender: Node, header: Header) -> None:
    """On a candidate: drop our votes if the sender asks for that. The next attempt begins at once."""
    if MessageFlag.CANCEL_ELECTION in header.message_flags and context.election.requested:
        context.log(Level.NOTICE, f"Election cancelled, because {name_of(sender)} stops or has restarted.")
        context.election = Election()


def receive_ping(context: Context, sender: Node, header: Header, link: Link) -> None:
    """Close the elections whose result this ping shows. Its role and its claim must be applied first.

    An absent candidate stays our replica in the view, even after a sibling has replaced us.
    """
    if sender.is_primary or link.has_all_replies:
        _drop_record(context, sender)
        if sender.is_primary or sender.is_asked_to_cancel:
            sender.requested_votes_ms = 0
            sender.is_asked_to_cancel = False
    me = context.myself
    replicas = [*sender.replicas, *me.replicas] if sender is me.primary else sender.replicas
    for replica in replicas:
        if replica.may_have_won and _serves(header):
            _drop_record(context, replica)


def _serves(header: Header) -> bool:
    """Whether a primary accepts writes. A majority has then confirmed it, or its replica has replied."""
    return header.cluster_ok and MessageFlag.PAUSED not in header.message_flags


def _drop_record(context: Context, candidate: Node) -> None:
    if candidate.may_have_won:
        candidate.may_have_won = False
        context.persist()
