"""Peer discovery: resolves the seeds, and polls the nodes behind them with hellos.

A seed is a DNS name, which may resolve to any number of nodes: late, only in part, or wrongly. So a node
sends no MEET there, which could merge two clusters. It opens a link that carries nothing but hellos, and gets
a hello in reply to each. bootstrap.py and join.py choose the addresses to poll, and act on the replies.

A *hello* is a node's description of itself: whether it is in a cluster, and its part in a bootstrap.
"""

from __future__ import annotations

from collections.abc import Set as AbstractSet

from shoal.cluster.bus.messages import Header, Module
from shoal.cluster.events import HostnameResolved, LinkClosed
from shoal.cluster.layout.context import LayoutContext, SeedConnection
from shoal.cluster.layout.hello import Hello, Peer, Phase
from shoal.cluster.membership import links
from shoal.cluster.replacement import newcomer
from shoal.cluster.settings import Seed
from shoal.cluster.state.bootstrap_plans import Endpoint
from shoal.cluster.state.names import bus_address, is_loopback
from shoal.cluster.state.node import Link
from shoal.cluster.state.view import ClusterView

MODULE_ID = int.from_bytes(b"ShoalSee")
"""Hellos travel as MODULE messages, which other servers ignore."""
REQUEST = 0
REPLY = 1
POLL_INTERVAL_MS = 500
ADDRESS_TTL_MS = 5000
"""How long an address counts after it was last seen. Some DNS servers return another subset each time."""
DIALS_PER_SWEEP = 4
"""Most nodes find one with a smaller ID in their first few attempts, and need no more (see bootstrap.py)."""


# This node's hello


def is_alone(view: ClusterView) -> bool:
    """Whether this node is in no cluster: it knows no other node, and has no slots."""
    return len(view.nodes) == 1 and not view.myself.slot_count


def phase(context: LayoutContext) -> Phase:
    """Return how far this node is on its way into a cluster."""
    if why_excluded(context):
        return Phase.EXCLUDED
    if not context.view.is_self_managing:
        return Phase.EMPTY
    return Phase.JOINING if is_alone(context.view) else Phase.MEMBER


def why_excluded(context: LayoutContext) -> str:
    """Explain why this node may not bootstrap, join, or admit other nodes by itself. Empty if it may."""
    view = context.view
    settings = context.settings
    if not is_alone(view):
        if not view.is_self_managing:
            return "it is in a cluster that has no cluster-layout"
        return "" if settings.seeds or settings.runs_layout_controller else "it lacks cluster-seeds"
    if not settings.seeds:
        return "it lacks cluster-seeds"
    if view.stays_out:
        return "it was sent CLUSTER RESET SOFT or CLUSTER LEAVE"
    return newcomer.what_it_would_lose(context, has_joined=view.is_self_managing)


def own_hello(context: LayoutContext) -> Hello:
    """Describe this node for a request or a reply. An empty one also says where it expects candidates."""
    own_phase = phase(context)
    shares_addresses = own_phase is Phase.EMPTY and not unresolved(context)
    return Hello(
        phase=own_phase,
        desired_state=context.view.desired_state,
        layout=context.settings.layout,
        zone=context.myself.zone,
        is_witness=context.settings.witness,
        addresses=addresses(context) if shares_addresses else None,
        promises=context.view.promises,
        proposal=context.discovery.proposal,
        note=why_excluded(context) or context.discovery.obstacle,
    )


# Addresses


def endpoint_of(header: Header, fallback_ip: str) -> Endpoint:
    """Return the ID and address of a packet's sender. An address that it announces beats `fallback_ip`."""
    ip = header.ip or bus_address(fallback_ip)
    return Endpoint(header.sender, ip, header.port, header.bus_port, header.secondary_port)


def peer_from(context: LayoutContext, header: Header, peer_ip: str, hello: Hello) -> Peer:
    """Describe the sender of a hello. If it is remote, its loopback addresses are rewritten to its own IP."""
    endpoint = endpoint_of(header, links.outside_ip(context, peer_ip))
    if hello.addresses and endpoint.ip and not is_loopback(peer_ip):
        rewritten = (Seed(endpoint.ip if is_loopback(host) else host, port) for host, port in hello.addresses)
        hello = hello._replace(addresses=frozenset(rewritten))
    return Peer(endpoint, hello)


def learn_own_names(context: LayoutContext, hello: Hello) -> None:
    """Learn the real address of a seed that names this machine, from a peer that reached us by that name.

    A hosts file may map a machine's own name to a loopback address at which no node listens. We cannot just
    skip that address, because a member that is down may have it.
    """
    if not hello.dialed:
        return
    dialed_ip, *names = hello.dialed
    real_ip = bus_address(dialed_ip)
    for name in names:
        local_ips = context.discovery.resolved.get(name, ())
        is_loopback_here = len(local_ips) == 1 and is_loopback(local_ips[0])
        if is_loopback_here and real_ip and real_ip != local_ips[0]:
            context.discovery.own_names[name] = real_ip


def on_resolved(context: LayoutContext, event: HostnameResolved) -> None:
    """Store the result of a seed's DNS lookup.

    A dual-stack name has an IPv4 and an IPv6 address for each node, which may listen on only one. Like links,
    we expect the nodes at the IPv4 addresses, unless we listen only on IPv6. Then those are probably aliases
    at which nothing listens. They are still polled, so that a cluster behind them prevents a bootstrap.
    If they outnumber the IPv6 addresses, they cannot all be aliases.
    """
    usable = [ip for ip in event.addresses if bus_address(ip)]
    ipv4 = tuple(ip for ip in usable if ":" not in ip)
    ipv6 = tuple(ip for ip in usable if ":" in ip)
    are_aliases = not context.settings.listens_on_ipv4 and len(set(ipv4)) <= len(set(ipv6))
    ips = ipv6 if are_aliases or not ipv4 else ipv4
    state = context.discovery
    for seed in context.settings.seeds:
        if seed.host != event.hostname:
            continue
        if ips != state.resolved.get(seed.host):
            state.own_names.pop(seed.host, None)
        state.resolved[seed.host] = ips
        state.ipv4_aliases[seed] = frozenset(Seed(ip, seed.bus_port) for ip in ipv4 if are_aliases)
        for ip in ips:
            remember_address(context, Seed(state.own_names.get(seed.host, ip), seed.bus_port))


def remember_address(context: LayoutContext, address: Seed) -> None:
    """Expect a node at this address for `ADDRESS_TTL_MS`. Adding a new address drops the expired ones."""
    state = context.discovery
    if address not in state.recent_addresses:
        state.recent_addresses = _unexpired_addresses(context)
    state.recent_addresses[address] = context.now_ms


def _unexpired_addresses(context: LayoutContext) -> dict[Seed, int]:
    recent = context.discovery.recent_addresses.items()
    return {address: seen_ms for address, seen_ms in recent if context.now_ms - seen_ms <= ADDRESS_TTL_MS}


def addresses(context: LayoutContext) -> frozenset[Seed]:
    """Return where this node expects peers: at its seeds' addresses, and at those that it saw recently."""
    state = context.discovery
    resolved = frozenset(
        Seed(state.own_names.get(name, ip), port)
        for name, port in context.settings.seeds
        for ip in state.resolved.get(name, ())
    )
    return resolved.union(_unexpired_addresses(context))


def ipv4_aliases(context: LayoutContext) -> set[Seed]:
    """Return the addresses to poll although no node is expected there. See `on_resolved`."""
    aliases = context.discovery.ipv4_aliases
    return {address for seed in context.settings.seeds for address in aliases.get(seed, ())}


def unresolved(context: LayoutContext) -> list[str]:
    """Return the names of the seeds that have no address."""
    return [seed.host for seed in context.settings.seeds if not context.discovery.resolved.get(seed.host)]


# Polling


def peers(context: LayoutContext) -> dict[Seed, Peer]:
    """Return the nodes that reply, by the address that we poll. A seed may resolve to this node too."""
    connections = context.discovery.connections.items()
    return {address: connection.peer for address, connection in connections if connection.peer is not None}


def poll(context: LayoutContext, wanted: AbstractSet[Seed]) -> None:
    """Keep connections to exactly these addresses, and send our hello when it has changed or is due."""
    connections = context.discovery.connections
    now_ms = context.now_ms
    for address in sorted(connections.keys() - wanted):
        _close(context, connections.pop(address))
    if not wanted:
        return
    hello = own_hello(context)
    to_dial = []
    for address in sorted(wanted):
        connection = connections.setdefault(address, SeedConnection())
        link = context.view.links.get(connection.link)
        has_timed_out = now_ms - connection.heard_ms > links.handshake_timeout_ms(context)
        if link is None or has_timed_out:
            _close(context, connection)
            if now_ms >= connection.dialed_ms + POLL_INTERVAL_MS:
                to_dial.append(address)
        elif link.connected and (hello != connection.sent or now_ms >= connection.sent_ms + POLL_INTERVAL_MS):
            connection.sent = hello
            connection.sent_ms = now_ms
            _send_request(context, link, address, hello)
    _dial_some(context, to_dial)


def _send_request(context: LayoutContext, link: Link, address: Seed, hello: Hello) -> None:
    """Send our hello, with the address and the names by which we reach the peer (see `learn_own_names`)."""
    names = [name for name, ips in context.discovery.resolved.items() if ips == (address.host,)]
    payload = hello._replace(dialed=(address.host, *names)).encode()
    context.send(link, Module(context.header(), MODULE_ID, REQUEST, payload))


def _dial_some(context: LayoutContext, due: list[Seed]) -> None:
    """Connect to the few addresses that have waited longest, breaking ties at random."""
    connections = context.discovery.connections
    context.rng.shuffle(due)
    due.sort(key=lambda address: connections[address].dialed_ms)
    for address in due[:DIALS_PER_SWEEP]:
        connection = connections[address]
        connection.link = links.dial(context, "", *address).id
        connection.dialed_ms = context.now_ms
        connection.heard_ms = context.now_ms


def _close(context: LayoutContext, connection: SeedConnection) -> None:
    connection.peer = None
    connection.sent = None
    links.close_link(context, connection.link)


def on_closed(context: LayoutContext, event: LinkClosed) -> None:
    """Drop the reply that came on a closed link, and keep the error for diagnostics."""
    for connection in context.discovery.connections.values():
        if connection.link == event.link:
            connection.peer = None
            connection.error = event.error


def record_reply(context: LayoutContext, link: Link, peer: Peer) -> None:
    for connection in context.discovery.connections.values():
        if connection.link == link.id:
            connection.peer = peer
            connection.heard_ms = context.now_ms
            connection.error = ""


def send_reply(context: LayoutContext, link: Link) -> None:
    context.send(link, Module(context.header(), MODULE_ID, REPLY, own_hello(context).encode()))
