"""An empty node takes the place of a lost one, if it is invited to (see vacancies.py).

How it arises: an invitation goes to an address. The node there may be the lost one without its files, or any
other node.
Why it matters: a full sync would delete a stranger's data, and give it the shard's. A member without the
shard's directives or password would vote, but could never take over.
The rule:
- A node accepts only if it has nothing to lose, has the shard's directives, and was not reset by an operator.
  It must also be able to log in to the primary, as a replica would.
- It then saves which nodes it replaces, becomes a replica unless it is a witness, and sends MEET.
- When it has the data, it tells all nodes to forget those that it replaces. The voters and the members of
  durable mode then change by their own steps, as after CLUSTER FORGET. A lost node that has come back by then
  stays a member.
Why it ends: each invitation brings another MEET until the primary knows the node. The node keeps the lost IDs
until every other one has been told, however long that one is down.
"""

from __future__ import annotations

from shoal.cluster.bus.messages import Header, Module
from shoal.cluster.effects import Level, TryLogin
from shoal.cluster.events import LoginTried
from shoal.cluster.membership import forgetting, links, pings
from shoal.cluster.replacement.context import Newcomer, ReplacementContext
from shoal.cluster.replacement.invitations import ANSWER, MODULE_ID, Invitation, Membership
from shoal.cluster.slot_owners import own_role
from shoal.cluster.state.context import Context
from shoal.cluster.state.history import Kind
from shoal.cluster.state.node import Link, Node

LOGIN_EVERY_MS = 1000


# Answering an invitation


def receive_invitation(
    context: ReplacementContext, message: Module, header: Header, link: Link, peer_ip: str
) -> None:
    """Accept or refuse an invitation, and answer it.

    Every answer has our id, so an invitation for another node is followed by one for us.
    """
    try:
        invitation = Invitation.decode(message.payload)
    except ValueError:
        return
    me = context.myself
    reason = ""
    if invitation.occupant == me.id:
        reason = _why_unavailable(context, invitation) or _why_misconfigured(context, invitation)
        if not reason and invitation.membership is Membership.STRANGER:
            reason = _log_in_or_join(context, invitation, header, header.ip or peer_ip)
        elif not reason and (me.is_witness or me.shard_id == invitation.shard):
            # An operator may have been quicker, and has chosen the role.
            _save_replaced_ids(context, invitation)
        if reason and reason != context.newcomer.obstacle:
            context.log(Level.WARNING, f"This node cannot replace {_names(invitation.lost)}: {reason}.")
        context.newcomer.obstacle = reason
    context.send(link, Module(context.header(), MODULE_ID, ANSWER, reason.encode("ascii", "replace")))


def _why_unavailable(context: Context, invitation: Invitation) -> str:
    """Explain why this node is in use or must stay out. Empty if it is free to join.

    A member is free only if it has joined after it took the lost node's address (JOINED), or replaces that
    node already.
    """
    view = context.view
    membership = invitation.membership
    if membership is Membership.REMOVED:
        return "it was removed with CLUSTER FORGET"
    if membership is Membership.JOINED or view.replaces & invitation.lost:
        return ""
    if membership is Membership.MOVED:
        return "it is another member, which has moved to that address"
    if view.stays_out:
        return "it was reset with CLUSTER RESET"
    return "it knows other nodes" if len(view.nodes) > 1 else what_it_would_lose(context)


def what_it_would_lose(context: Context, *, has_joined: bool = False) -> str:
    """Name the data that a full sync would delete here. Empty if there is none.

    How it arises: a spare saves the cluster's ID, gets its functions, and crashes before it can save a peer.
    Why it matters: it would stay out for ever, to protect mere copies.
    The rule: functions and indexes do not count on a node that `has_joined` the cluster in question.
    Why it is safe: the node had none when it saved that ID, and gets none from the cluster before that save.
    """
    if not context.dataset.is_empty():
        return "it has keys"
    if context.myself.slot_count or context.view.importing or context.view.handoffs:
        return "it has slots"
    has_own_definitions = context.dataset.has_definitions() and not has_joined
    return "it has functions or indexes" if has_own_definitions else ""


def _why_misconfigured(context: Context, invitation: Invitation) -> str:
    """Name a directive that this node needs for the offered place. Empty if it has all."""
    settings = context.settings
    if not settings.replaces_lost_nodes:
        return "it lacks cluster-single-shard yes"
    if settings.sentinel_name != invitation.sentinel_name:
        return f"it needs cluster-sentinel-name {invitation.sentinel_name}"
    if invitation.hostname not in ("", settings.announce_hostname):
        return f"it needs cluster-announce-hostname {invitation.hostname}"
    if not invitation.has_data:
        return "" if settings.witness else "it needs cluster-witness yes, since the lost node held no data"
    if settings.witness:
        return "it is a witness, but the lost node held data"
    if settings.databases < invitation.databases:
        return f"it needs cluster-databases {invitation.databases}"
    if settings.durable_replicas != invitation.durable_replicas:
        return f"it needs cluster-durable-replicas {invitation.durable_replicas}"
    if invitation.replicas_vote and not settings.replicas_vote:
        return "it needs cluster-replicas-vote yes"
    if invitation.tls_replication and not settings.tls_replication:
        return "it needs tls-replication yes"
    return ""


def _log_in_or_join(context: ReplacementContext, invitation: Invitation, header: Header, ip: str) -> str:
    """Test our login at the primary, or join once that has worked. Return the last login error."""
    state = context.newcomer
    primary = Node(header.sender, context.now_ms, ip, shard_id=invitation.shard, is_primary=True)
    links.learn_ports(context, primary, header.port, header.bus_port, header.secondary_port)
    if state.accepted_by == primary.id:
        _join(context, invitation, primary)
        links.start_handshake(context, ip, header.port, header.bus_port, meet=True)
    elif context.now_ms >= state.next_login_ms:
        state.next_login_ms = context.now_ms + LOGIN_EVERY_MS
        context.emit(TryLogin(primary.id, ip, primary.tcp_port, primary.tls_port))
    return state.login_problem


def on_login_tried(context: ReplacementContext, event: LoginTried) -> None:
    """Record the result of a trial login at the inviting primary."""
    state = context.newcomer
    state.accepted_by = "" if event.problem else event.node
    state.login_problem = event.problem and f"it cannot log in to the primary: {event.problem}"


def _join(context: ReplacementContext, invitation: Invitation, primary: Node) -> None:
    """Add the primary to our view, and become its replica unless we replace a witness.

    One save has the lost IDs and the role, so the members never know us as a primary.
    """
    _save_replaced_ids(context, invitation)
    if len(context.view.nodes) == 1:
        context.view.add(primary)
        links.connect(context, primary)
        context.changed()
        if invitation.has_data:
            own_role.become_replica(context, primary)


def _save_replaced_ids(context: ReplacementContext, invitation: Invitation) -> None:
    """Save the IDs of the lost nodes that we replace."""
    view = context.view
    unrecorded = invitation.lost - view.replaces
    new = {node_id for node_id in unrecorded if not forgetting.is_forgotten(context, node_id)}
    if new:
        view.replaces |= new
        context.newcomer.told.clear()
        context.persist(fsync=True)
        context.log(Level.NOTICE, f"This node takes the place of {_names(view.replaces)}, which is lost.")
        context.record_own(Kind.MEMBER, f"takes the place of {_names(view.replaces)}")


def _names(ids: frozenset[str]) -> str:
    return ", ".join(sorted(ids))


def reset(context: ReplacementContext) -> None:
    """Stop replacing nodes, for CLUSTER RESET."""
    context.view.replaces = frozenset()
    context.newcomer = Newcomer()


# Forgetting the lost nodes


def advance(context: ReplacementContext) -> None:
    """Have the replaced nodes forgotten once we are ready, unless they return. Runs periodically."""
    view = context.view
    if not view.replaces:
        return
    known = [view.nodes[node_id] for node_id in sorted(view.replaces & view.nodes.keys())]
    if returned := {
        node.id for node in known if node.contact.pong_received_ms and not _is_unresponsive(node)
    }:
        view.replaces -= returned
        context.persist()
    elif _is_ready(context) and all(_may_forget(context, node) for node in known):
        for node in known:
            forgetting.forget_node(context, node, context.settings.blacklist_ttl_s)
        _spread_forget(context)


def _is_unresponsive(node: Node) -> bool:
    """Whether the node is not working, or has yet to answer a ping."""
    return not node.is_working or bool(node.contact.ping_sent_ms)


def _may_forget(context: Context, node: Node) -> bool:
    """Whether a replaced node is still down, and no failover has yet to take its place."""
    return node.is_failing and not node.slot_count and node is not context.myself.primary


def _is_ready(context: Context) -> bool:
    """Whether we have the data, and can have the vote. With fewer than three voters, only primaries vote."""
    me = context.myself
    is_synced = context.has_shard_data and context.primary_link_up
    if not (me.is_witness or me.owns_slots or is_synced):
        return False
    owners = [node for node in context.view.nodes.values() if node.owns_slots and not node.is_failing]
    knows_our_status = (node.is_myself or node.voter_status for node in owners)
    return bool(owners) and (not context.takes_part_in_voting or any(knows_our_status))


def _spread_forget(context: ReplacementContext) -> None:
    """Tell each member to forget the replaced nodes, and finish once all were told.

    A node ignores our gossip until it knows us, so each is told again once it has shown that.
    """
    view = context.view
    told = context.newcomer.told
    for node_id in sorted(view.replaces):
        if not forgetting.is_forgotten(context, node_id):
            context.changed(announce=True)
        # Gossip carries whole seconds, and none of an entry that is about to expire.
        view.forgotten_until_ms[node_id] = context.now_ms + max(context.settings.blacklist_ttl_s, 2) * 1000
    untold = [node for node in view.others() if not node.handshake and node.id not in told]
    for node in untold:
        if (
            node.contact.knows_us
            and node.connection.inbound_link in view.links
            and not _is_unresponsive(node)
        ):
            for node_id in view.replaces:
                context.forgotten_sent_to.get(node_id, set()).discard(node.id)
            pings.send_ping(context, node)
            told.add(node.id)
    if not untold:
        context.log(Level.NOTICE, f"All nodes were told to forget {_names(view.replaces)}.")
        view.replaces = frozenset()
        context.persist()
