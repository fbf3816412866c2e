"""Gossip: which nodes to ping, what the packets contain, and how received gossip changes the view.

Every PING, PONG and MEET carries the sender's state and entries about other nodes. With n nodes, a packet has
n/10 random entries (at least three). Within one failure detection window, nearly every node then gets every
other node's opinion of any third. PFAIL nodes are always included.
"""

from __future__ import annotations

from itertools import islice

from shoal.cluster.bus.messages import (
    Extensions,
    ForgottenNode,
    GossipEntry,
    Header,
    MessageFlag,
    MessageType,
    NodeFlag,
    Ping,
)
from shoal.cluster.effects import Level
from shoal.cluster.health import cluster_state, data_age
from shoal.cluster.membership import links, pong_times, probes
from shoal.cluster.state.client_addresses import NO_CLIENT_ADDRESS
from shoal.cluster.state.context import Context
from shoal.cluster.state.handoff_state import PAUSED_ON_SOURCE, Stage
from shoal.cluster.state.names import safe_human_name
from shoal.cluster.state.shards import peer_shard
from shoal.cluster.state.view import Node
from shoal.cluster.voters import fencing
from shoal.cluster.voters.context import VotersContext

RANDOM_PING_EVERY_MS = 1000
RANDOM_PING_SAMPLE = 5
TWO_PINGS_FROM_NODES = 64
"""From this size, one random ping at a time spreads the PONG times too slowly."""
FRESH_MS = 2000
MAX_ENTRIES = 256
"""These take less than half of the packet size that a node accepts from a stranger."""
ANNOUNCE_INTERVAL_MS = 50
_NO_EXTENSIONS = Extensions()


# Sending pings


def on_connected(context: Context, link_id: int) -> None:
    """Send the first packet on a new outbound link: MEET after CLUSTER MEET, otherwise PING."""
    link = context.view.links.get(link_id)
    if link is None:
        return
    link.connected = True
    if link.node is not None:  # otherwise it is for invitations or hellos (see vacancies.py and discovery.py)
        link.node.was_connected = True
        send_ping(context, link.node, MessageType.MEET if link.node.meet else MessageType.PING)


def send_ping(context: Context, node: Node, kind: MessageType = MessageType.PING) -> None:
    """Send a PING, PONG or MEET on our link to `node`. A pending ping keeps its timestamp."""
    if node.link is None or not node.link.connected:
        return
    if context.view.feigns_failure:
        if kind is not MessageType.PONG:
            probes.send(context, node)
        return
    if kind is MessageType.PING:
        node.link.pinged_ms = context.now_ms
        node.ping_sent_ms = node.ping_sent_ms or context.now_ms
    elif kind is MessageType.MEET:
        node.meet_sent_ms = context.now_ms
    context.send(node.link, build_ping(context, node, kind))


def broadcast_pong(context: Context) -> None:
    """Announce our current state to all nodes. A PONG needs no reply.

    Most receivers get the same message, which is built and encoded only once. After a join it lists all
    members, so that old and new ones find each other in one step.
    """
    announcement = context.announcement
    wanted = MAX_ENTRIES if announcement.has_new_members else _gossip_entry_count(context)
    announcement.is_pending = announcement.has_new_members = False
    announcement.sent_ms = context.now_ms
    if context.view.feigns_failure:
        return
    entries = _entries(context, None, wanted)
    messages: dict[tuple[MessageFlag, Extensions], Ping] = {}
    for node in context.view.others():
        if node.connected and not node.handshake:
            flags = _handoff_flags(context, node)
            extensions = _extensions_for(context, node)
            if (flags, extensions) not in messages:
                messages[flags, extensions] = Ping(
                    MessageType.PONG, context.header(flags), entries, extensions
                )
            context.send(node.link, messages[flags, extensions])


def announcement_due_ms(context: Context) -> int:
    """The earliest time for the next announcement. The interval grows with the size of the cluster."""
    return context.announcement.sent_ms + max(ANNOUNCE_INTERVAL_MS, 2 * len(context.view.nodes))


def announce_changes(context: Context) -> None:
    """Announce a change of ours or a new node without waiting for the next routine ping.

    Announcements are rate-limited. In a burst of changes, such as creating a cluster, the first is announced
    at once and the rest at the end of each interval.
    """
    if context.announcement.is_pending and context.now_ms >= announcement_due_ms(context):
        broadcast_pong(context)


def ping_random_node(context: Context) -> None:
    """Sample a few nodes. Of those without a pending ping, ping the one with the oldest PONG.

    In a large cluster, most PONGs are second-hand. So we choose the link with the oldest ping instead.
    """
    view = context.view
    members = [node for node in view.others() if not node.handshake]
    sample = context.rng.sample(members, min(RANDOM_PING_SAMPLE, len(members)))
    idle = [node for node in sample if node.connected and not node.ping_sent_ms]
    if pong_times.are_used(view):
        idle.sort(key=lambda node: node.link.pinged_ms if node.link else 0)
    else:
        idle.sort(key=lambda node: node.pong_received_ms)
    for node in idle[: 1 if len(view.nodes) < TWO_PINGS_FROM_NODES else 2]:
        send_ping(context, node)


def repeat_meet(context: Context) -> None:
    """Send MEET to known nodes that do not seem to know us.

    How it arises: one side of a handshake timed out because its replies were lost. Or we learned of a node by
    gossip, but it never learned of us.
    Why it matters: the node answers our pings, as every node does, but ignores their content. It stays
    outside a cluster that counts it as a member until an operator notices.
    The rule: if a node that we met since startup has not shown on its own link that it knows us, we send it a
    MEET every two handshake timeouts. A PING within the first handshake timeout is no proof, because it may
    be part of the handshake.
    Why it ends: a MEET makes the node connect to us. One proof is enough, so a node that later forgets us on
    purpose gets no further MEET. With a layout there is none at all, because it could bring back a node that
    has left. There, an unknown node asks to be added (see layout/rejoin.py).

    Source: Valkey 8.0, "reliable meet".
    """
    if context.view.feigns_failure or (
        context.settings.runs_layout_controller and context.view.is_self_managing
    ):
        return
    interval_ms = 2 * links.handshake_timeout_ms(context)
    for node in context.view.others():
        if node.knows_us or node.handshake or not node.connected:
            continue
        if context.now_ms - max(node.created_ms, node.meet_sent_ms) >= interval_ms:
            send_ping(context, node, MessageType.MEET)


def record_inbound(context: Context, node: Node, kind: MessageType) -> None:
    """Handle a packet on `node`'s own link. A PONG, or a PING after the handshake, proves it knows us."""
    if not node.knows_us:
        age_ms = context.now_ms - max(node.created_ms, node.meet_sent_ms)
        is_past_handshake = age_ms > links.handshake_timeout_ms(context)
        node.knows_us = kind is MessageType.PONG or (kind is MessageType.PING and is_past_handshake)


def ping_interval_ms(context: Context) -> int:
    """Return how old a node's last PONG may get before we ping it."""
    return context.settings.ping_interval_ms or context.settings.node_timeout_ms // 2


def ping_quiet_nodes(context: Context, lookahead_ms: int) -> None:
    """Ping nodes whose last PONG is older than half the node timeout, to detect failures in time.

    Pings that fall due within `lookahead_ms` are sent now too, so that they need no wake-up of their own.
    """
    if context.view.feigns_failure:  # the answer to a probe has only a few random addresses, so ask often
        ping_random_node(context)
    interval = ping_interval_ms(context) - lookahead_ms
    for node in context.view.others():
        if node.ping_sent_ms:
            _repeat_lost_ping(context, node)
        elif node.connected and context.now_ms - node.pong_received_ms > interval:
            send_ping(context, node)


def _repeat_lost_ping(context: Context, node: Node) -> None:
    """Ping again if a node keeps sending packets but has not answered for a node timeout.

    How it arises: its machine received our ping, lost power before the PONG left, and is back.
    Why it matters: our link looks open until we send on it, and we send no ping while one is pending. The
    node's own packets keep us from replacing the link. So no PONG would ever clear a FAIL flag, and our next
    message would be lost.
    Why it ends: the machine answers the new ping with a reset, and we reconnect.
    """
    link = node.link
    if link is None or context.view.feigns_failure:
        return
    if link.pinged_ms < min(node.data_received_ms, context.now_ms - context.settings.node_timeout_ms):
        send_ping(context, node)


# Building packets


def build_ping(context: Context, receiver: Node | None, kind: MessageType) -> Ping:
    """Build a PING, PONG or MEET. `receiver` is None in a reply to an unknown node."""
    return Ping(
        kind,
        context.header(_handoff_flags(context, receiver)),
        _entries(context, receiver, _gossip_entry_count(context)),
        _extensions_for(context, receiver),
        pong_times.build(context.view, receiver),
    )


def _handoff_flags(context: Context, receiver: Node | None) -> MessageFlag:
    """Return the flags that report our handoffs (atomic slot migrations) with the receiver's shard.

    We are importing once we may claim the slots (ACCEPTED), and exporting while we have paused them and still
    have their keys (PAUSED_ON_SOURCE). The flags keep a returning target from claiming slots for a finished
    handoff.
    """
    flags = MessageFlag.NOT_EXPORTING
    for handoff in context.view.handoffs.values():
        peers = peer_shard(context.view, handoff)
        if receiver is not None and receiver not in peers:
            continue
        if handoff.stage is Stage.ACCEPTED:
            flags |= MessageFlag.IMPORTING
        elif handoff.stage in PAUSED_ON_SOURCE:
            flags = flags & ~MessageFlag.NOT_EXPORTING | _export_flag(context, receiver, peers.primary)
    return flags


def _export_flag(context: Context, receiver: Node | None, target: Node | None) -> MessageFlag:
    """Return whether we confirm to the receiver that our handoff is open, or are in doubt.

    Our handoff may be for a later handoff with the receiver's successor, or be outdated itself.
    """
    if receiver is None or target is None or receiver.config_epoch < target.config_epoch:
        return MessageFlag.EXPORT_IN_DOUBT
    is_in_doubt = cluster_state.may_be_replaced(context, context.now_ms)
    return MessageFlag.EXPORT_IN_DOUBT if is_in_doubt else MessageFlag.EXPORTING


def _gossip_entry_count(context: Context) -> int:
    """Return how many random gossip entries a routine packet has."""
    return max(3, len(context.view.nodes) // 10)


def _entries(context: Context, receiver: Node | None, wanted: int) -> tuple[GossipEntry, ...]:
    return tuple([_entry(context, node) for node in _select_nodes(context, receiver, wanted)])


def _select_nodes(context: Context, receiver: Node | None, wanted: int) -> list[Node]:
    """Select `wanted` random nodes, all PFAIL nodes, our primary if it has failed, and those we introduce.

    Failed nodes that the receiver only suspects are selected too.
    The random nodes are a run that starts anywhere in the table. Each node is as likely to be in it as in a
    sample, and the others need not be looked at.
    """
    view = context.view
    nodes = list(view.nodes.values())
    start = context.rng.randrange(len(nodes))
    rotated = nodes[start:] + nodes[:start]
    candidates = (node for node in rotated if node is not receiver and _is_gossip_candidate(node))
    selected = dict.fromkeys(islice(candidates, wanted))
    introduced = context.announcement.introduced
    while introduced and context.now_ms - introduced[0].created_ms >= FRESH_MS:
        introduced.popleft()
    urgent = [node for node in view.failing if node.pfail or node is context.myself.primary]
    urgent += [node for node in introduced if view.nodes.get(node.id) is node]
    for node in urgent:
        if node is not receiver and _is_gossip_candidate(node):
            selected[node] = None
    if receiver is not None and receiver.awaited_reports:
        selected |= dict.fromkeys(node for node in view.failing if node.id in receiver.awaited_reports)
        receiver.awaited_reports.clear()
    return list(selected)


def _is_gossip_candidate(node: Node) -> bool:
    """Whether our gossip may name this node.

    A failing node counts even if another node has taken its address.

    Otherwise it would never get FAIL. Nor would a replica that was down learn that it can take over.
    If we have joined since it failed, we know its replicas, but not its slots.
    """
    if node.handshake or node.is_myself:
        return False
    if not node.noaddr and (node.link is not None or node.slot_count > 0):
        return True
    may_be_replaced = node.fail and (node.owns_slots or bool(node.replicas))
    return node.pfail or may_be_replaced


def _entry(context: Context, node: Node) -> GossipEntry:
    port, secondary_port = links.ports_of(context, node)
    ping_sent = context.view.unix_ms(node.ping_sent_ms) // 1000
    pong_received = context.view.unix_ms(node.pong_received_ms) // 1000
    return GossipEntry(
        node.id, ping_sent, pong_received, node.ip, port, node.bus_port, node.flags, secondary_port
    )


def _extensions_for(context: Context, receiver: Node | None) -> Extensions:
    """Build our extensions, if the receiver has advertised support for them."""
    if receiver is None or not receiver.extensions_supported:
        return _NO_EXTENSIONS
    me = context.myself
    receiver.has_our_extensions = True
    return Extensions(
        hostname=context.settings.announce_hostname or None,
        human_name=context.settings.announce_human_name or None,
        shard_id=me.shard_id,
        forgotten=tuple(_unsent_forgotten(context, receiver)),
        zone=me.zone or None,
        client_address=me.client_address if _supports_client_addresses(receiver) else NO_CLIENT_ADDRESS,
    )


def _supports_client_addresses(node: Node) -> bool:
    """Return whether the node is Shoal or Valkey 8 or later. Only those advertise the light header.

    Redis 8 uses the extension type of the IPv4 address for its internal secret. It would adopt our address as
    that secret, which anyone could then guess.
    """
    return node.light_header_publish


def _unsent_forgotten(context: Context, receiver: Node) -> list[ForgottenNode]:
    """Return the forgotten nodes that `receiver` has not been sent yet.

    Redis 7.2.0 crashes when asked to forget a node twice. So each peer gets an entry once, and again only if
    its gossip shows that it still knows the node.
    """
    unsent = []
    for node_id, until_ms in context.view.forgotten_until_ms.items():
        sent_to = context.forgotten_sent_to.setdefault(node_id, set())
        remaining_s = (until_ms - context.now_ms) // 1000
        if remaining_s > 0 and receiver.id not in sent_to:
            sent_to.add(receiver.id)
            unsent.append(ForgottenNode(node_id, remaining_s))
    return unsent


# Receiving gossip


def receive(context: VotersContext, sender: Node, message: Ping) -> None:
    """Apply a known node's gossip and extensions. For failure reports, see failure_detection.py."""
    for entry in message.gossip:
        node = context.view.nodes.get(entry.node)
        if node is None:
            if _has_address(entry) or _may_need_our_vote(context, entry, message.header):
                _add_node(context, entry, sender)
        elif not node.is_myself and node is not sender:
            _update_node(context, node, entry)
    if message.pong_times is not None:
        pong_times.receive(context, sender, message.pong_times)
    _receive_names(context, sender, message)
    _receive_extensions(context, sender, message.extensions)
    if sender.runs_shoal and message.extensions.shard_id:
        sender.knows_us = True  # Shoal sends no extensions to a stranger
    if sender.extensions_supported and not sender.has_our_extensions:
        # Until then it makes up our shard id. If it replaced us with that id, we would not follow it.
        send_ping(context, sender, MessageType.PONG)


def _has_address(entry: GossipEntry) -> bool:
    return bool(entry.ip and entry.bus_port) and not entry.flags & (NodeFlag.NOADDR | NodeFlag.HANDSHAKE)


def _may_need_our_vote(context: Context, entry: GossipEntry, header: Header) -> bool:
    """Whether this is the sender's failing primary, in a cluster where new nodes become voters.

    How it arises: a primary loses its volume, and a new node has its address. Nodes join before the failover.
    Why it matters: a voter that does not know the primary neither reports it nor votes for its replica. Once
    such voters are half of all, the shard never fails over.
    The rule: we add that primary although it has no address. It then times out like any other node.
    """
    return context.takes_part_in_voting and entry.node == header.replica_of and entry.is_failing


def _add_node(context: Context, entry: GossipEntry, sender: Node) -> None:
    """Add a node that we first see in gossip, and connect to it.

    Only the member that it joined through announces it. If all did, each join would cost n² packets.
    """
    if is_forgotten(context, entry.node):
        context.forgotten_sent_to.get(entry.node, set()).discard(sender.id)
        return
    node = Node(entry.node, created_ms=context.now_ms, ip=entry.ip, noaddr=not _has_address(entry))
    node.is_replica = bool(entry.flags & NodeFlag.REPLICA)
    node.is_primary = not node.is_replica
    node.data_received_ms = context.now_ms
    links.learn_ports(context, node, entry.port, entry.bus_port, entry.secondary_port)
    context.view.add(node)
    data_age.doubt_unknown_node(context, node)
    if not node.noaddr:
        links.connect(context, node)
    context.changed()
    context.persist()


def _update_node(context: Context, node: Node, entry: GossipEntry) -> None:
    """Update a known node's last PONG or its address from gossip.

    A reported PONG saves us a ping, unless we have a pending ping or failure reports for the node. A reported
    address is accepted only if the sender can reach the node and we cannot.
    """
    if entry.is_failing:
        return
    if node.is_failing:
        if probes.is_reached(entry) and (entry.ip, entry.bus_port) != (node.ip, node.bus_port):
            links.set_address(context, node, entry.ip, entry.port, entry.bus_port)
        return
    pong_times.adopt(context, node, entry.pong_received * 1000 - context.view.unix_offset_ms)


def _receive_names(context: Context, sender: Node, message: Ping) -> None:
    """Update the sender's zone, names and client address.

    A restarted node omits all extensions until it knows that we support them. It keeps its names.
    """
    extensions = message.extensions
    if MessageFlag.EXT_DATA in message.header.message_flags and extensions == _NO_EXTENSIONS:
        return
    sender.zone = extensions.zone or ""
    hostname = extensions.hostname or ""
    human_name = safe_human_name(extensions.human_name or "")
    if (sender.hostname, sender.human_name) != (hostname, human_name):
        sender.hostname = hostname
        sender.human_name = human_name
        context.changed()
        context.persist()
    client_address = extensions.client_address if _supports_client_addresses(sender) else NO_CLIENT_ADDRESS
    if sender.client_address != client_address:
        sender.client_address = client_address
        context.changed()
        context.persist()


def _receive_extensions(context: VotersContext, sender: Node, extensions: Extensions) -> None:
    """Apply the sender's shard ID, and forget the nodes that it has forgotten."""
    # Redis before 7.2 has no shard ids. We assign a random one to a primary and its replicas, to distinguish
    # a failover from a slot that moved to another shard.
    if extensions.shard_id or not sender.shard_primary.shard_id:
        sender.has_made_up_shard = not extensions.shard_id
    shard_id = extensions.shard_id or sender.shard_primary.shard_id or context.random_id()
    if sender.shard_id != shard_id:
        sender.shard_id = shard_id
        context.persist()
    adopt_shard_id(context)
    for forgotten in extensions.forgotten:
        node = context.view.nodes.get(forgotten.node)
        if node is not None and not _must_not_forget(context, node):
            context.log(Level.NOTICE, f"Node {node.id} was forgotten by {sender.id}, forgetting it as well")
            forget_node(context, node, forgotten.ttl_seconds)


def _must_not_forget(context: Context, node: Node) -> bool:
    """Whether `node` is this one, our primary, or a live member of our durable shard.

    Another node's planner may take a member for lost that has just returned, and has confirmed writes.
    """
    marker = (
        context.durable_state.marker if context.durable_state and fencing.is_in_force(context.view) else None
    )
    is_member = marker is not None and node.id in marker.ids and not node.has_timed_out
    return is_member or node in (context.myself, context.myself.primary)


def adopt_shard_id(context: Context) -> None:
    """On a replica: take the shard ID of its primary.

    If our primary has become a replica, its shard id may be that of data which we do not have yet. We keep
    ours, so that `become_replica` sees the difference.
    """
    primary = context.myself.primary
    if primary is not None and primary.is_primary and primary.shard_id not in ("", context.myself.shard_id):
        context.myself.shard_id = primary.shard_id
        context.changed(announce=True)
        context.persist()


# Forgetting


def is_forgotten(context: Context, node_id: str) -> bool:
    """Whether `node_id` was forgotten too recently to be added again by gossip."""
    until_ms = context.view.forgotten_until_ms.get(node_id)
    if until_ms is None:
        return False
    if context.now_ms < until_ms:
        return True
    del context.view.forgotten_until_ms[node_id]
    context.forgotten_sent_to.pop(node_id, None)
    return False


def forget_node(context: VotersContext, node: Node, ttl_s: int) -> None:
    """Remove a node and ignore gossip about it for `ttl_s`.

    Otherwise, any peer that still knows the node would add it again.
    """
    if node.id in context.view.voters.ids:
        context.view.forgotten_voters |= {node.id}
    links.forget(context, node)
    fencing.drop_member(context, node.id)
    context.view.forgotten_until_ms[node.id] = context.now_ms + ttl_s * 1000
    context.changed(announce=True)
    context.persist(fsync=True)
