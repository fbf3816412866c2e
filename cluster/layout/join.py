"""A node finds its cluster through the seeds: as a new spare, or as a member whose peers have moved.

How it arises: a node starts without files, or all nodes restart with new addresses. The seeds may also lead
to nodes of another cluster, and to nodes that were removed from this one.
Why it matters: a node that meets two clusters merges them, and one of them loses its slots and its data.
The rule:
- An empty node saves the spec of the first member that it sees. From then on it wants only that cluster.
- A member adds a node that shows its own cluster's id and knows no one. The node adds that member when the
  member's first notice arrives. Gossip does the rest. For a forgotten node, see rejoin.py.
- While a peer is out of contact, a member calls the seeds. It takes addresses only from nodes that it knows.
  Its calls also tell empty nodes that a cluster exists.
- A member closes a link on which a stranger shows another cluster's id. So even CLUSTER MEET merges nothing.
"""

from __future__ import annotations

from shoal.cluster.bus.messages import Header, Module
from shoal.cluster.effects import Level
from shoal.cluster.events import MessageReceived
from shoal.cluster.failover import data_age
from shoal.cluster.layout import bootstrap, discovery, initial_topology, recovery, rejoin, specs
from shoal.cluster.membership import gossip, hostnames, links
from shoal.cluster.settings import Seed
from shoal.cluster.state.bootstrap_plans import NO_PROMISES, Endpoint
from shoal.cluster.state.context import Context, Reconfiguration
from shoal.cluster.state.layout_status import ControllerState
from shoal.cluster.state.record import NO_RECORD
from shoal.cluster.state.seeking import Hello, Peer, Phase
from shoal.cluster.state.spec import UNKNOWN, Spec, SpecNotice
from shoal.cluster.state.view import ClusterView, Link

LOG_AFTER_MS = 1000
"""At first, no name has resolved and no node has answered."""
LOG_EVERY_MS = 5000


def needs_seeds(context: Context) -> bool:
    """Whether this node needs its seeds now."""
    if not context.settings.seeds:
        return False
    if discovery.is_alone(context.view):
        return not discovery.why_excluded(context)
    return not all(node.is_working for node in context.view.others()) or recovery.is_wanted(context)


def advance(context: Context) -> None:
    """Runs in each sweep."""
    view, state, phase = context.view, context.discovery, discovery.phase(context)
    if phase is Phase.EMPTY:
        wanted = bootstrap.advance(context)
    else:
        state.proposal, state.obstacle = None, _obstacle(context, phase)
        wanted = _unknown_addresses(context) if needs_seeds(context) else set()
    if phase is Phase.JOINING and view.spec and recovery.is_join_orphaned(context, view.spec):
        context.log(Level.WARNING, f"cluster-allow-data-loss: cluster {view.spec.cluster_id} is gone.")
        view.spec = None
        context.persist(fsync=True)
    discovery.keep_calling(context, wanted)
    state.next_log_ms = state.next_log_ms or context.now_ms + LOG_AFTER_MS
    if state.obstacle not in ("", state.logged) and context.now_ms >= state.next_log_ms:
        state.logged, state.next_log_ms = state.obstacle, context.now_ms + LOG_EVERY_MS
        context.log(Level.NOTICE, f"This node is not in a cluster yet: {state.obstacle}.")
    if view.was_reset and any(not node.handshake for node in view.others()):
        view.was_reset = False
        context.persist()


def _obstacle(context: Context, phase: Phase) -> str:
    if phase is Phase.JOINING and context.view.spec is not None:
        return f"it waits for a member of cluster {context.view.spec.cluster_id}"
    return (
        discovery.why_excluded(context) if context.settings.seeds and discovery.is_alone(context.view) else ""
    )


def _unknown_addresses(context: Context) -> set[Seed]:
    nodes = context.view.nodes.values()
    working = {Seed(node.ip, node.bus_port) for node in nodes if node.is_working}
    own = Seed(context.myself.ip, context.myself.bus_port)  # it may be from before a restart
    return set(discovery.addresses(context) - (working - {own}))


def reset(context: Context, *, hard: bool) -> None:
    """CLUSTER RESET SOFT and LEAVE take a node out for good. After HARD, it is like a new one."""
    view = context.view
    view.spec, view.promises, context.discovery.proposal = None, NO_PROMISES, None
    view.was_reset |= bool(context.settings.seeds) and (view.is_leaving or not hard)
    view.is_leaving, context.controller = False, ControllerState()
    view.record, context.keeper_change = NO_RECORD, Reconfiguration()


# Hellos


def receive_hello(
    context: Context, event: MessageReceived, message: Module, header: Header, link: Link
) -> None:
    try:
        hello = Hello.decode(message.payload)
    except ValueError:
        return
    if context.settings.seeds and (discovery.is_alone(context.view) or not context.myself.ip):
        links.learn_own_ip(context, event.local_ip)
    peer = discovery.locate(context, header, event.peer_ip, hello)
    if peer.endpoint.id != context.myself.id and peer.endpoint.ip:
        discovery.learn_own_names(context, hello)
        _meet(context, peer, header)
    if message.kind != discovery.CALL:
        discovery.record_answer(context, link, peer)
        return
    if discovery.is_alone(context.view) and context.settings.seeds and peer.endpoint.ip:
        discovery.add_lead(context, peer.endpoint.address)
    discovery.answer(context, link)


def _meet(context: Context, peer: Peer, header: Header) -> None:
    view, (seat, hello), phase = context.view, peer, discovery.phase(context)
    if (known := view.nodes.get(seat.id)) is not None:
        if hostnames.is_out_of_contact(known, context.now_ms):
            links.set_address(context, known, seat.ip, seat.port, seat.bus_port, header)
    elif phase is Phase.EMPTY:
        if hello.spec is None:
            bootstrap.receive(context, peer)
        elif not bootstrap.follow(context, hello.spec.cluster_id) and hello.phase is Phase.MEMBER:
            view.spec, view.promises, context.discovery.proposal = hello.spec, NO_PROMISES, None
            context.persist(fsync=True)
            context.log(Level.NOTICE, f"Joining cluster {hello.spec.cluster_id} as a spare.")
    elif phase is Phase.MEMBER and _is_ours(view, hello.spec):
        if hello.phase is Phase.JOINING:
            _admit(context, seat)
        elif all(node.has_timed_out for node in view.others()) and not view.state_ok:
            initial_topology.add_node(
                context, seat
            )  # all our peers may have left. Its gossip names the others.


def _is_ours(view: ClusterView, spec: Spec | None) -> bool:
    return view.spec is not None and spec is not None and spec.cluster_id == view.spec.cluster_id


def _admit(context: Context, seat: Endpoint) -> None:
    """Peers that answer but open no link to us have forgotten us. A new node would end our ban."""
    view = context.view
    working = [node for node in view.others() if node.is_working]
    is_shunned = working and not any(node.inbound_link in view.links for node in working)
    if not (is_shunned or gossip.is_forgotten(context, seat.id)):
        data_age.doubt_unknown_node(context, initial_topology.add_node(context, seat))
        context.log(Level.NOTICE, f"Node {seat.id} at {seat.ip}:{seat.port} joins the cluster.")


# Notices


def receive_notice(
    context: Context, event: MessageReceived, message: Module, header: Header, link: Link
) -> None:
    """A notice comes first on a member's link. So a founder has its seat before it answers a ping."""
    try:
        notice = SpecNotice.decode(message.payload)
    except ValueError:
        return
    view = context.view
    if header.sender not in view.nodes:
        phase, is_for_us = discovery.phase(context), notice.receiver == context.myself.id
        if phase is Phase.EMPTY:
            bootstrap.follow(context, notice.spec.cluster_id)
        elif phase is Phase.JOINING and is_for_us and _is_ours(view, notice.spec):
            initial_topology.add_node(context, discovery.endpoint_of(header, event.peer_ip))
        elif phase is Phase.MEMBER and is_for_us and _is_ours(view, notice.spec):
            if rejoin.may_return(context, header, message.kind):
                _admit(context, discovery.endpoint_of(header, event.peer_ip))
            elif message.kind != UNKNOWN:
                rejoin.turn_away(context, header, link)
        elif view.spec is not None and not _is_ours(view, notice.spec):
            links.hang_up(context, link.id)
    sender = view.nodes.get(header.sender)
    if sender is not None and not sender.is_myself:
        if message.kind == UNKNOWN:
            rejoin.on_turned_away(context, sender, notice.shard)
        specs.receive(context, sender, notice, message.kind, link)
