"""Gossip: what pings contain, and how received gossip changes the view.

Every PING, PONG and MEET carries the sender's state and entries about other nodes. With n nodes, a packet has
n/10 random entries (at least three). Within one failure detection window, nearly every node then gets every
other node's opinion of any third. PFAIL nodes are always included.
"""

from __future__ import annotations

from collections.abc import Iterator

from shoal.cluster.bus.messages import (
    NO_EXTENSIONS,
    Extensions,
    GossipEntry,
    Header,
    MessageFlag,
    MessageType,
    NodeFlag,
    Ping,
)
from shoal.cluster.health import cluster_state, data_age
from shoal.cluster.membership import contact, forgetting, links, pong_times, probes
from shoal.cluster.state.client_addresses import NO_CLIENT_ADDRESS
from shoal.cluster.state.context import Context
from shoal.cluster.state.handoff_state import PAUSED_ON_SOURCE, Stage
from shoal.cluster.state.names import safe_human_name
from shoal.cluster.state.node import Node
from shoal.cluster.state.shards import peer_shard
from shoal.cluster.voters.context import VotersContext

FRESH_MS = 2000
MAX_ENTRIES = 256
"""These take less than half of the packet size that a node accepts from a stranger."""


# Building packets


def build_ping(context: Context, receiver: Node | None, kind: MessageType) -> Ping:
    """Build a PING, PONG or MEET. `receiver` is None in a reply to an unknown node.

    In a large cluster, Shoal adds the time of every member's last PONG, which saves pings.
    """
    return Ping(
        kind,
        context.header(_handoff_flags(context, receiver)),
        _entries(context, receiver, _gossip_entry_count(context)),
        _extensions_for(context, receiver),
        pong_times.build(context.view, receiver),
    )


def build_pongs(context: Context, *, lists_all_members: bool) -> Iterator[tuple[Node, Ping]]:
    """Build a PONG for each connected member. Most get the same one, which is then encoded only once."""
    wanted = MAX_ENTRIES if lists_all_members else _gossip_entry_count(context)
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
            yield node, messages[flags, extensions]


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
    """Return EXPORTING if we can confirm to the receiver that our handoff is open, or else EXPORT_IN_DOUBT.

    Our handoff may be a later one with the receiver's successor, or we may have been replaced ourselves.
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
    selected: dict[Node, None] = {}
    for node in nodes[start:] + nodes[:start]:
        if len(selected) == wanted:
            break
        if node is not receiver and _is_gossip_candidate(node):
            selected[node] = None
    introduced = context.announcement.introduced
    while introduced and context.now_ms - introduced[0].created_ms >= FRESH_MS:
        introduced.popleft()
    urgent = [node for node in view.failing if node.pfail or node is context.myself.primary]
    urgent += [node for node in introduced if view.nodes.get(node.id) is node]
    for node in urgent:
        if node is not receiver and _is_gossip_candidate(node):
            selected[node] = None
    if receiver is not None and receiver.failure.awaited_reports:
        awaited = receiver.failure.take_awaited_reports()
        selected |= dict.fromkeys(node for node in view.failing if node.id in awaited)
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
    ping_sent = context.view.unix_ms(node.contact.ping_sent_ms) // 1000
    pong_received = context.view.unix_ms(node.contact.pong_received_ms) // 1000
    return GossipEntry(
        node.id, ping_sent, pong_received, node.ip, port, node.bus_port, node.flags, secondary_port
    )


def _extensions_for(context: Context, receiver: Node | None) -> Extensions:
    """Build our extensions, if the receiver has advertised support for them.

    A stranger must get none: a Shoal node takes them as proof that we know it (see cluster_state.py).
    """
    if receiver is None or not receiver.contact.extensions_supported:
        return NO_EXTENSIONS
    me = context.myself
    contact.record_extensions_sent(receiver)
    return Extensions(
        hostname=context.settings.announce_hostname or None,
        human_name=context.settings.announce_human_name or None,
        shard_id=me.shard_id,
        forgotten=tuple(forgetting.take_unsent(context, receiver)),
        zone=me.zone or None,
        client_address=me.client_address if _supports_client_addresses(receiver) else NO_CLIENT_ADDRESS,
    )


def _supports_client_addresses(node: Node) -> bool:
    """Return whether the node is Shoal or Valkey 8 or later. Only those advertise the light header.

    Redis 8 uses the extension type of the IPv4 address for its internal secret. It would adopt our address as
    that secret, which anyone could then guess.
    """
    return node.light_header_publish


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
        contact.record_knows_us(sender)  # Shoal sends no extensions to a stranger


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
    node = add_by_id(context, entry.node, sender, is_replica=NodeFlag.REPLICA in entry.flags)
    if node is None:
        return
    node.ip = entry.ip
    node.noaddr = not _has_address(entry)
    links.learn_ports(context, node, entry.port, entry.bus_port, entry.secondary_port)
    if not node.noaddr:
        links.connect(context, node)


def add_by_id(context: Context, node_id: str, sender: Node, *, is_replica: bool) -> Node | None:
    """Add an unknown node that `sender` has named, without an address. Return None if it is forgotten.

    It times out like any other node, unless gossip or its own ping brings an address.
    """
    if forgetting.is_forgotten(context, node_id):
        context.forgotten_sent_to.get(node_id, set()).discard(sender.id)
        return None
    node = Node(node_id, created_ms=context.now_ms, noaddr=True)
    node.is_replica = is_replica
    node.is_primary = not is_replica
    contact.record_new_member(context, node)
    context.view.add(node)
    data_age.doubt_unknown_node(context, node)
    context.changed()
    context.persist()
    return node


def _update_node(context: Context, node: Node, entry: GossipEntry) -> None:
    """Update a known node's last PONG or its address from gossip.

    A reported PONG saves us a ping, unless we have a pending ping or failure reports for the node. A reported
    address is accepted only if it is the node's first, or if the sender can reach the node and we cannot.
    """
    if _is_known_only_by_id(context, node) and _has_address(entry):
        links.learn_ports(context, node, entry.port, entry.bus_port, entry.secondary_port)
        links.set_address(context, node, entry.ip, entry.port, entry.bus_port)
        return
    if entry.is_failing:
        return
    if node.is_failing:
        if probes.is_reached(entry) and (entry.ip, entry.bus_port) != (node.ip, node.bus_port):
            links.set_address(context, node, entry.ip, entry.port, entry.bus_port)
        return
    contact.adopt_pong(context, node, entry.pong_received * 1000 - context.view.unix_offset_ms)


def _is_known_only_by_id(context: Context, node: Node) -> bool:
    """Whether we have added this node since our start, and have never had an address to dial."""
    return node.noaddr and node.connection.dialed_ms is None and node.created_ms > context.myself.created_ms


def _receive_names(context: Context, sender: Node, message: Ping) -> None:
    """Update the sender's zone, names and client address.

    A restarted node omits all extensions until it knows that we support them. It keeps its names.
    """
    extensions = message.extensions
    if MessageFlag.EXT_DATA in message.header.message_flags and extensions == NO_EXTENSIONS:
        return
    sender.zone = extensions.zone or ""
    hostname = extensions.hostname or ""
    human_name = safe_human_name(extensions.human_name) if extensions.human_name else ""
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
    is_first_id = sender.has_made_up_shard or not sender.shard_id
    # Redis before 7.2 has no shard ids. We assign a random one to a primary and its replicas, to distinguish
    # a failover from a slot that moved to another shard.
    if extensions.shard_id or not sender.shard_primary.shard_id:
        sender.has_made_up_shard = not extensions.shard_id
    shard_id = extensions.shard_id or sender.shard_primary.shard_id or context.random_id()
    if sender.shard_id != shard_id:
        sender.shard_id = shard_id
        context.persist()
    if not has_primary_moved(context) or (is_first_id and sender is context.myself.primary):
        adopt_shard_id(context)
    forgetting.receive(context, sender, extensions.forgotten)


def has_primary_moved(context: Context) -> bool:
    """Whether our primary now leads another shard, so that our dataset is no copy of its own.

    Other servers may change a shard's ID while its data stays the same.
    """
    me = context.myself
    primary = me.primary
    if primary is None or primary.shard_id in ("", me.shard_id):
        return False
    return primary.owns_slots and primary.runs_shoal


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
