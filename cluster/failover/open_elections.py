"""A node that stops does not forget an election that a replica may still win.

How it arises: a candidate gets its votes and stalls. The voters stop. It wins unheard, and stops too.
Why it matters: the voters would later confirm the old primary, or elect a sibling. Either the winner's writes
would be lost, or all those that follow, when the winner returns with its greater epoch.
The rule:
- Each node notes who requests votes. That includes the nodes without a vote, because they may get one.
  Such a new voter elects no sibling of the candidate until that has cancelled its attempt, or has timed out.
  It then answers the sibling's request, which would otherwise be repeated late or never.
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
from shoal.cluster.failover.context import DeferredRequest, FailoverContext
from shoal.cluster.membership import forgetting, gossip, pings
from shoal.cluster.state.context import Context, Election, name_of
from shoal.cluster.state.markers import parse_number
from shoal.cluster.state.node import Link, Node
from shoal.cluster.voters import absent_owners

# Before a stop


def cancel_all(context: FailoverContext, wait_ms: int) -> None:
    """Abstain, and ask the candidates to cancel their attempts, because this node is about to stop."""
    context.abstains_until_ms = context.now_ms + wait_ms
    context.deferred_requests.clear()
    for candidate in absent_owners.candidates(context, context.now_ms):
        _ask_to_cancel(context, candidate)


def _ask_to_cancel(context: Context, candidate: Node) -> None:
    context.log(Level.NOTICE, f"Asking {name_of(candidate)} to cancel its election.")
    candidate.is_asked_to_cancel = True
    pings.send_ping(context, candidate)


def stop(context: Context) -> None:
    """Mark the remaining candidates, for the last save of nodes.conf."""
    for candidate in absent_owners.undecided(context):
        candidate.may_have_won = True
        context.may_have_records = True


# Packets


def receive_request(context: FailoverContext, candidate: Node, header: Header, link: Link) -> None:
    """Note a request for votes, and answer it, unless we abstain.

    A request may arrive after its record, when we already vote. Our predecessor may still have granted it.
    """
    if context.now_ms < context.abstains_until_ms:
        return
    is_voter = context.view.votes(context.myself)
    if not is_voter or header.current_epoch > candidate.request_epoch:
        candidate.has_inherited_request = not is_voter
    _note_request(context, candidate, header.current_epoch)
    context.deferred_requests.pop(candidate.id, None)
    voting.grant_or_deny_vote(context, candidate, header, link)
    rivals = voting.inherited_rivals(context, candidate) if is_voter else []
    for rival in rivals:
        _ask_to_cancel(context, rival)
    if rivals and context.view.last_vote_epoch < header.current_epoch:
        expires_ms = context.now_ms + context.settings.vote_wait_ms
        context.deferred_requests[candidate.id] = DeferredRequest(header, link, expires_ms)


def answer_deferred_requests(context: FailoverContext) -> None:
    """Judge each deferred request again once its candidate has no rival, as if it had just arrived."""
    for candidate_id, request in list(context.deferred_requests.items()):
        candidate = context.view.nodes.get(candidate_id)
        # A candidate that has cancelled its attempt or exited no longer counts our vote.
        is_open = candidate in absent_owners.undecided(context) and context.now_ms < request.expires_ms
        if candidate is None or not is_open:
            del context.deferred_requests[candidate_id]
        elif not voting.inherited_rivals(context, candidate):
            receive_request(context, candidate, request.header, request.link)


def _note_request(context: Context, candidate: Node, epoch: int) -> None:
    candidate.requested_votes_ms = context.now_ms
    candidate.request_epoch = max(candidate.request_epoch, epoch)
    candidate.is_asked_to_cancel = False  # a pending reply may be older than this request


def receive_record(context: FailoverContext, sender: Node, payload: bytes) -> None:
    """Save another node's record, unless the candidate itself tells us the result.

    A winner announces itself on its own links. While its link to us is open, the record only stands for the
    request, which we may have missed. If that link has closed, but was in use after the request, the
    candidate has exited without a win. What we have heard from it earlier proves nothing.
    """
    try:
        *ids, number = payload.split()
        candidate_id, primary_id = map(node_id, ids)
        epoch = parse_number(number.decode("ascii"))
    except (MalformedPacket, ValueError):
        return
    if candidate_id == primary_id or _needs_no_record(context, candidate_id):
        return
    candidate = context.view.nodes.get(candidate_id)
    if candidate is not None and _will_announce_win(context, candidate):
        candidate.has_inherited_request |= epoch > candidate.request_epoch
        _note_request(context, candidate, epoch)
        if context.now_ms < context.abstains_until_ms:
            _ask_to_cancel(context, candidate)
    elif candidate is None or candidate.announced_epoch < epoch:
        _save_record(context, sender, candidate_id, primary_id, epoch)


def _needs_no_record(context: Context, candidate_id: str) -> bool:
    """Whether we have a claim of this node, have forgotten it, or wait for it as its primary."""
    candidate = context.view.nodes.get(candidate_id)
    if candidate is None:
        return forgetting.is_forgotten(context, candidate_id)
    return candidate.owns_slots or candidate.is_myself or candidate.primary is context.myself


def _will_announce_win(context: Context, candidate: Node) -> bool:
    """Whether the candidate has a link to us, and has completed its handshake on it."""
    return candidate.knows_us and candidate.inbound_link in context.view.links


def _save_record(context: Context, sender: Node, candidate_id: str, primary_id: str, epoch: int) -> None:
    """Mark a candidate, and add it and its primary if they are unknown.

    The record says whose replica the candidate is. Otherwise only its own ping would, and it is down.
    """
    nodes = context.view.nodes
    known = nodes.get(candidate_id)
    if known is not None and known.may_have_won:
        known.request_epoch = max(known.request_epoch, epoch)
        return
    primary = nodes.get(primary_id) or gossip.add_by_id(context, primary_id, sender, is_replica=False)
    if primary is None or primary.is_myself or not primary.is_primary:
        return
    candidate = known or gossip.add_by_id(context, candidate_id, sender, is_replica=True)
    if candidate is None:
        return
    context.view.make_replica(candidate, primary)
    candidate.may_have_won = True
    candidate.request_epoch = epoch
    context.may_have_records = True
    context.changed()
    context.persist(fsync=True)
    pings.send_ping(context, candidate)  # an earlier ping has cancelled nothing, so its reply must not count


def receive_header(context: Context, sender: Node, header: Header, link: Link) -> None:
    """Note the sender's epoch. On a candidate: drop our votes if it asks for that, and try again at once."""
    if link is not sender.link:
        sender.announced_epoch = header.current_epoch
    if MessageFlag.CANCEL_ELECTION in header.message_flags and context.election.requested:
        context.log(Level.NOTICE, f"Election cancelled at the request of {name_of(sender)}.")
        context.election = Election()


def receive_ping(context: Context, sender: Node, header: Header, link: Link) -> None:
    """Close the elections whose result this ping shows. Its role and its claim must be applied first.

    A candidate that does not know us replies too, but has ignored our request to cancel.
    An absent candidate stays our replica in the view, even after a sibling has replaced us.
    """
    if sender.is_primary or (link.has_all_replies and (link.peer_knows_us or not sender.runs_shoal)):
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
