"""Outbound links, node addresses and handshakes.

Every node keeps one outbound link to each other node and sends the first packet on it. Only a PONG on that
link proves that the peer is reachable. An inbound packet shows only that the peer can reach us.
"""

from __future__ import annotations

from shoal.cluster.bus.messages import Header
from shoal.cluster.effects import CloseLink, Connect, FollowPrimary, Level
from shoal.cluster.events import LinkClosed
from shoal.cluster.health import records
from shoal.cluster.membership import contact
from shoal.cluster.state.client_addresses import is_ip_address
from shoal.cluster.state.context import Context
from shoal.cluster.state.former_addresses import FormerAddress
from shoal.cluster.state.history import Kind, Note, Tag, error_tags
from shoal.cluster.state.names import MAX_ADDRESS_LENGTH, bus_address, is_address, is_loopback
from shoal.cluster.state.node import Link, Node

MINIMUM_HANDSHAKE_MS = 1000
MIN_STABLE_UPTIME_MS = 3000
"""A restarted primary accepts no write for two seconds, so it can crash on its first one only after that."""
STABLE_LINK_MS = 100
REDIAL_MS_PER_PAIR = 3
"""The pause before we dial a failing node again, for each pair of a member and a failing node."""


def connect_missing(context: Context) -> None:
    """Open a link to every node that has an address and no link. One without an address times out."""
    context.must_redial = False
    for node in context.view.nodes.values():
        if node.link is not None or node.is_myself:
            continue
        if node.noaddr:
            contact.await_pong(context, node)
        elif node.bus_port and node.id not in context.view.unsupported and _may_dial(context, node):
            connect(context, node)


def _may_dial(context: Context, node: Node) -> bool:
    """Rate-limit the connection attempts to failing nodes.

    Every member dials every failing node, so the pause grows with the product of both numbers. In a small
    cluster it is shorter than a tick. A node that restarts connects to us, which ends the pause.
    """
    view = context.view
    dialed_ms = node.connection.dialed_ms
    if not node.is_failing or dialed_ms is None or node.contact.data_received_ms >= dialed_ms:
        return True
    pause_ms = REDIAL_MS_PER_PAIR * len(view.nodes) * len(view.failing)
    return context.now_ms >= dialed_ms + min(pause_ms, context.settings.node_timeout_ms // 4)


def connect_if_restarted(context: Context, node: Node) -> None:
    """Dial at once a node that has refused us and now pings us.

    In a crash loop, it may be down again at each of our ticks. Without a PONG, we would count only one exit.
    """
    if node.connection.is_refused and node.link is None and node.bus_port and not node.noaddr:
        connect(context, node)


def connect(context: Context, node: Node) -> None:
    """Open a link. The node timeout runs from now, because the attempt may hang for minutes."""
    assert node.link is None, "there is one outbound link to each node"
    if not node.handshake:
        contact.await_pong(context, node)
    node.connection.dialed_ms = context.now_ms
    node.link = dial(context, node.id, node.ip, node.bus_port)
    node.link.node = node


def dial(context: Context, node_id: str, ip: str, bus_port: int) -> Link:
    """Open an outbound link that belongs to no node yet."""
    context.last_link += 1
    link = Link(context.last_link, None, context.now_ms)
    context.view.links[context.last_link] = link
    context.emit(Connect(link.id, node_id, ip, bus_port))
    return link


def record_connected(node: Node) -> None:
    """Record that our link to `node` is up."""
    node.connection.was_connected = True


def record_pong(context: Context, node: Node) -> None:
    """Record a PONG on our link to `node`. It answers our MEET, and ends an exit."""
    node.connection.meet = False
    if node.connection.is_refused:
        node.connection.returned_ms = context.now_ms
        node.connection.refused_ms = None


def attach_inbound(context: Context, node: Node, link: Link) -> None:
    """Assign an inbound link to its sender. It replaces one that is older or closed."""
    link.node = node
    if link.id < node.connection.inbound_link or node.connection.inbound_link not in context.view.links:
        node.connection.inbound_link = link.id


def close_link(context: Context, link_id: int) -> None:
    """Close a link in either direction, if it is still open."""
    if context.view.links.pop(link_id, None) is not None:
        context.emit(CloseLink(link_id))


def on_closed(context: Context, event: LinkClosed) -> Node | None:
    """Handle a closed link in either direction. Return its peer, if that is known."""
    link = context.view.links.pop(event.link, None)
    if link is None or link.node is None:
        return None
    if link.node.link is link:
        _on_outbound_closed(context, link.node, link, event)
    return link.node


def _on_outbound_closed(context: Context, node: Node, link: Link, event: LinkClosed) -> None:
    """Reconnect at once if the link had been up for a while, otherwise in the next tick.

    The node timeout starts now, even if no ping was pending.
    """
    node.link = None
    if event.refused and node.connection.was_connected and not (node.connection.is_refused or node.handshake):
        _count_exit(context, node)
    if (error := event.error) and not node.handshake:
        text = f"No link to bus port {node.bus_port} of {node.id}: {error}"
        context.record(Note(Kind.BUS, node.id, text, tags=error_tags(error)))
    if not node.handshake:
        contact.await_pong(context, node)
    was_stable = link.connected and context.now_ms - link.created_ms >= STABLE_LINK_MS
    if was_stable and not context.view.feigns_failure:
        connect(context, node)
    elif node.connection.was_connected and not (event.refused or node.is_failing):
        # A process that is exiting resets a dial. Fast failover waits for the refusal of the next one.
        context.must_redial = True


def _count_exit(context: Context, node: Node) -> None:
    """Count the first refused connection since the node's last PONG as an exit of its process.

    Exits with only short runs between them add up, so that fast failover can detect a crash loop.
    """
    node.connection.refused_ms = context.now_ms
    stable_ms = max(context.settings.node_timeout_ms, MIN_STABLE_UPTIME_MS)
    returned_ms = node.connection.returned_ms
    if returned_ms is None or context.now_ms - returned_ms > stable_ms:
        node.connection.exits = 0
        node.connection.first_exit_ms = context.now_ms
    node.connection.exits += 1


def close(context: Context, node: Node) -> None:
    """Close our link to `node`. The next tick reconnects if the node has an address."""
    if node.link is not None:
        close_link(context, node.link.id)
        node.link = None


def recycle_stalled(context: Context) -> None:
    """Close links with no reply for half the node timeout, in case only the connection is broken.

    Packets from the node spare an open link, whose PONG may be queued behind a large message. They do not
    spare an attempt to connect, which TCP may repeat only a minute after a partition has healed.
    """
    timeout = context.settings.node_timeout_ms
    for node in context.view.others():
        link = node.link
        if link is None or not node.contact.ping_sent_ms or context.now_ms - link.created_ms <= timeout:
            continue
        is_pong_overdue = context.now_ms - node.contact.ping_sent_ms > timeout // 2
        is_node_quiet = context.now_ms - node.contact.data_received_ms > timeout // 2
        if is_pong_overdue and (is_node_quiet or not link.connected):
            close(context, node)


def close_all(context: Context) -> None:
    """Close the links in both directions, and restart the handshakes."""
    for link_id in list(context.view.links):
        close_link(context, link_id)
    for node in context.view.others():
        node.link = None
        contact.end_wait(node)
        node.connection.refused_ms = None
        if node.handshake:
            # The other side may have given up its half of the handshake meanwhile.
            node.created_ms = context.now_ms
            node.connection.meet = True


def forget(context: Context, node: Node) -> None:
    """Remove a node and every link to or from it."""
    for link in [link for link in context.view.links.values() if link.node is node]:
        close_link(context, link.id)
    node.link = None
    context.view.remove(node)
    records.forget_node(context, node)


def start_handshake(context: Context, ip: str, port: int, bus_port: int, *, meet: bool) -> bool:
    """Start a handshake with an address, unless one is in progress. Return False if it is invalid.

    The node has a random id until its reply gives us the real one.
    """
    if not (ip and 0 < port < 65536 and 0 < bus_port < 65536):
        return False
    for node in context.view.nodes.values():
        if node.handshake and (node.ip, node.bus_port) == (ip, bus_port):
            return True
    node = Node(context.random_id(), created_ms=context.now_ms, ip=ip, handshake=True)
    node.connection.meet = meet
    learn_ports(context, node, port, bus_port, 0)
    context.view.add(node)
    connect(context, node)
    return True


def handshake_timeout_ms(context: Context) -> int:
    return max(context.settings.node_timeout_ms, MINIMUM_HANDSHAKE_MS)


def expire_handshakes(context: Context) -> None:
    """Drop handshakes that timed out. A node that feigns failure has sent no MEET yet, and keeps them."""
    if context.view.feigns_failure:
        return
    limit = handshake_timeout_ms(context)
    for node in [node for node in context.view.others() if node.handshake]:
        if context.now_ms - node.created_ms > limit:
            advice = (
                "It accepted the connection but did not answer."
                if node.connected
                else "Check that the node runs and that its cluster bus port can be reached from here."
            )
            context.log(
                Level.WARNING,
                f"Handshake with {node.ip}:{node.bus_port} timed out after {limit} ms. {advice}",
            )
            forget(context, node)


def complete_handshake(context: Context, node: Node, header: Header) -> bool:
    """Give `node` the id in its reply. Return False if we already know a node with that id."""
    assert node.handshake, "a member never changes its ID"
    known = context.view.nodes.get(header.sender)
    port, _ = ports_of(context, node)
    if known is not None:
        context.log(
            Level.VERBOSE, f"Handshake: we already know node {header.sender}, updating the address if needed."
        )
        forget(context, node)
        if not known.is_myself:
            set_address(context, known, header.ip or node.ip, port, node.bus_port, header)
        return False
    context.view.rename(node, header.sender)
    learn_ports(context, node, port, node.bus_port, header.secondary_port)
    node.handshake = False
    node.connection.meet = False
    node.is_primary = header.replica_of is None
    node.is_replica = not node.is_primary
    contact.record_new_member(context, node)
    context.log(Level.DEBUG, f"Handshake with node {node.id} completed.")
    context.introduce(node)
    context.persist()
    return True


def clear_address(context: Context, node: Node, occupant: str) -> None:
    """Clear the address of `node`, because the node with the id `occupant` answers there.

    If the occupant is new, it may be `node` after the loss of its disk. A single shard keeps the address, to
    invite the occupant as a replacement.
    """
    context.log(Level.DEBUG, f"The address of node {node.id} is now used by another node")
    if node.ip:
        text = f"{node.id} has lost its address to another node: {node.ip}:{node.tcp_port or node.tls_port}"
        context.record(Note(Kind.MEMBER, node.id, text, tags=(Tag.DISPLACED,)))
    if context.settings.replaces_lost_nodes:
        node.connection.former_address = FormerAddress(node.ip, node.tcp_port, node.tls_port, node.bus_port)
    newcomer = context.view.nodes.get(occupant)
    is_new = newcomer is None or newcomer.has_joined_after(node, context.myself)
    node.connection.taken_by = occupant if is_new else None
    node.noaddr = True
    node.ip = ""
    if not context.settings.resolve_hostnames:  # otherwise we need the ports when we find it by name
        node.tcp_port = 0
        node.tls_port = 0
        node.bus_port = 0
    close(context, node)
    context.persist()


def record_occupant(node: Node, occupant: str) -> None:
    """Record the ID of a new node that answers at the former address of `node`."""
    node.connection.taken_by = occupant


def try_resolved_ip(context: Context, node: Node, ip: str) -> None:
    """Connect to an address from a lookup. One that has already failed is tried once per node timeout."""
    tried_ms = node.connection.resolved_ms if ip == node.connection.resolved_ip else None
    if tried_ms is None or context.now_ms - tried_ms > context.settings.node_timeout_ms:
        node.connection.resolved_ip = ip
        node.connection.resolved_ms = context.now_ms
        port, _ = ports_of(context, node)
        set_address(context, node, ip, port, node.bus_port)


def learn_address(context: Context, node: Node, header: Header, link: Link | None, peer_ip: str) -> None:
    """Update a node's address from a packet on an inbound link."""
    if link is None or link is node.link:
        return
    set_address(
        context, node, header.ip or outside_ip(context, peer_ip), header.port, header.bus_port, header
    )


def set_address(
    context: Context, node: Node, ip: str, port: int, bus_port: int, header: Header | None = None
) -> None:
    """Record an address. If it changed, reconnect the bus link and, for our primary, the primary link."""
    known_ports = ports_of(context, node)
    secondary_port = known_ports[1] if header is None else header.secondary_port
    if (node.ip, node.bus_port, *known_ports) == (ip, bus_port, port, secondary_port):
        return
    node.ip = ip
    node.noaddr = False
    node.connection.former_address = None
    node.connection.was_connected = False
    node.connection.refused_ms = None
    learn_ports(context, node, port, bus_port, secondary_port)
    close(context, node)
    connect(context, node)
    context.log(Level.NOTICE, f"Address updated for node {node.id}, now {ip}:{port}")
    if context.myself.primary is node:
        follow(context, node)
    context.changed()
    context.persist()


def apply_announced_ip(context: Context) -> None:
    """Use `cluster-announce-ip` as far as possible. Without it, the next packet shows our address."""
    announced = context.settings.announce_ip
    if announced != context.own_address.announced_ip:
        context.own_address.announced_ip = announced
        context.own_address.bus_ip = bus_address(announced)
        context.myself.ip = announced if is_address(announced) else ""


def warn_of_announced_ip(context: Context) -> None:
    """Log it if other nodes will not see the value of `cluster-announce-ip`."""
    announced = context.settings.announce_ip
    if not is_address(announced):
        context.log(
            Level.WARNING,
            f"cluster-announce-ip {announced!a} is ignored: it is neither an IP address nor a host name. "
            "Correct it or remove it.",
        )
    elif len(announced) > MAX_ADDRESS_LENGTH:
        context.log(
            Level.WARNING,
            f"cluster-announce-ip is longer than the {MAX_ADDRESS_LENGTH} characters that the cluster bus "
            "carries, so other nodes use this node's IP address. To send clients to a long name, set "
            "cluster-announce-hostname and 'cluster-preferred-endpoint-type hostname'.",
        )


def warn_of_client_address(context: Context) -> None:
    """Log each announced client IP that is a wildcard or invalid."""
    address = context.settings.client_address
    for text in sorted({address.ipv4, address.ipv6, context.settings.announce_ip} & {"0.0.0.0", "::"}):
        context.log(
            Level.WARNING,
            f"The announced address {text} is a wildcard, which other machines and containers cannot reach. "
            "Announce this machine's address, unless cluster-preferred-endpoint-type is unknown-endpoint.",
        )
    for version, text in ((4, address.ipv4), (6, address.ipv6)):
        if text and not is_ip_address(text, version=version):
            context.log(
                Level.WARNING,
                f"cluster-announce-client-ipv{version} {text!a} is ignored: "
                f"it is not an IPv{version} address. Correct it or remove it.",
            )


def outside_ip(context: Context, ip: str) -> str:
    """Replace a peer's loopback address with this machine's external address, if that is known.

    A name may lead to a node on this machine by loopback. Other machines need our address for it.
    """
    settings = context.settings
    own = context.myself.ip
    address = context.own_address
    is_known = own and address.was_seen and not (address.announced_ip or is_loopback(own))
    uses_names = settings.seeds or settings.resolve_hostnames
    return own if uses_names and is_known and is_loopback(ip) else ip


def learn_own_ip(context: Context, local_ip: str, *, is_meet: bool = False) -> None:
    """Take our address from the local end of a link. It replaces a saved one, and a loopback address."""
    me = context.myself
    is_better = is_loopback(me.ip) and not is_loopback(local_ip)
    address = context.own_address
    if address.was_seen and me.ip and not (is_meet or is_better):
        return
    address.was_seen = True
    announces_ip = address.announced_ip and is_address(address.announced_ip)
    if announces_ip or not local_ip or me.ip == local_ip:
        return
    me.ip = local_ip
    context.log(Level.NOTICE, f"IP address for this node updated to {local_ip}")
    context.changed()
    context.persist()


def learn_ports(context: Context, node: Node, port: int, bus_port: int, secondary_port: int) -> None:
    """Record ports from gossip or a header. `port` is the TLS port with `tls-cluster`, else the TCP port."""
    ports = (secondary_port, port) if context.settings.tls_cluster else (port, secondary_port)
    node.tcp_port, node.tls_port = ports
    node.bus_port = bus_port


def follow(context: Context, primary: Node) -> None:
    """Start replicating from `primary`, if its address is known."""
    if primary.ip:
        port = primary.tls_port if context.settings.tls_replication else primary.tcp_port
        context.emit(FollowPrimary(primary.id, primary.ip, port))


def ports_of(context: Context, node: Node) -> tuple[int, int]:
    """The port and the secondary port, as packets have them."""
    return (node.tls_port, node.tcp_port) if context.settings.tls_cluster else (node.tcp_port, node.tls_port)
