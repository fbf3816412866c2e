"""Calls: how nodes that may not know each other exchange hellos.

A seed is a name, and the name may lead to any number of nodes: late, only in part, or wrongly. So a node
sends no MEET there. It opens a link that carries nothing but hellos, and each hello is answered with one. The
rules in bootstrap.py and join.py choose the addresses, and act on the hellos.
"""

from __future__ import annotations

from collections.abc import Set as AbstractSet

from shoal.cluster.bus.messages import Header, Module
from shoal.cluster.events import HostnameResolved, LinkClosed
from shoal.cluster.membership import links, newcomer
from shoal.cluster.settings import Seed
from shoal.cluster.state.bootstrap_plans import Endpoint
from shoal.cluster.state.context import Context
from shoal.cluster.state.names import bus_address, is_loopback
from shoal.cluster.state.seeking import Call, Hello, Peer, Phase
from shoal.cluster.state.view import ClusterView, Link

MODULE_ID = int.from_bytes(b"ShoalSee")
"""Hellos travel as MODULE messages, which other servers ignore."""
CALL, ANSWER = 0, 1
REPEAT_MS = 500
LEAD_MS = 5000
"""How long an address counts after a name has stopped giving it. Some name servers give a part each time."""
DIALS_PER_TICK = 4
"""Most nodes find one with a smaller id in their first few calls, and need no more (see bootstrap.py)."""


# This node's hello


def is_alone(view: ClusterView) -> bool:
    return len(view.nodes) == 1 and not view.myself.slot_count


def phase(context: Context) -> Phase:
    if why_excluded(context):
        return Phase.EXCLUDED
    if context.view.spec is None:
        return Phase.EMPTY
    return Phase.JOINING if is_alone(context.view) else Phase.MEMBER


def why_excluded(context: Context) -> str:
    view, settings = context.view, context.settings
    if not is_alone(view):
        if view.spec is None:
            return "it is in a cluster that has no cluster-layout"
        return "" if settings.seeds or settings.keeps_layout else "it lacks cluster-seeds"
    if not settings.seeds:
        return "it lacks cluster-seeds"
    if view.was_reset:
        return "it was sent CLUSTER RESET SOFT or CLUSTER LEAVE"
    return newcomer.what_it_would_lose(context)


def own_hello(context: Context) -> Hello:
    state, ours = context.discovery, phase(context)
    is_resolved = ours is Phase.EMPTY and not unresolved(context)
    return Hello(
        ours,
        context.view.spec,
        context.settings.layout,
        context.myself.zone,
        context.settings.witness,
        addresses(context) if is_resolved else None,
        context.view.promises,
        state.proposal,
        why_excluded(context) or state.obstacle,
    )


def endpoint_of(header: Header, ip: str) -> Endpoint:
    """`ip` is used unless the sender announces an address."""
    return Endpoint(
        header.sender, header.ip or bus_address(ip), header.port, header.bus_port, header.secondary_port
    )


# Addresses


def locate(context: Context, header: Header, ip: str, hello: Hello) -> Peer:
    """A loopback address in a hello means the sender's machine, which may not be ours."""
    seat = endpoint_of(header, links.outside_ip(context, ip))
    if hello.addresses and seat.ip and not is_loopback(ip):
        there = (Seed(seat.ip if is_loopback(host) else host, port) for host, port in hello.addresses)
        hello = hello._replace(addresses=frozenset(there))
    return Peer(seat, hello)


def learn_own_names(context: Context, hello: Hello) -> None:
    """A hosts file may give a machine's own name a loopback address, at which no node listens.

    Silence there proves nothing: a member may have that address. A caller that the name led to us does.
    """
    for name in hello.called[1:]:
        here, there = context.discovery.resolved.get(name, ()), bus_address(hello.called[0])
        if len(here) == 1 and is_loopback(here[0]) and there not in ("", here[0]):
            context.discovery.own_names[name] = there


def on_resolved(context: Context, event: HostnameResolved) -> None:
    """A name may give two addresses of each node, which need not listen on both. Like links, take IPv4."""
    usable = [ip for ip in event.addresses if bus_address(ip)]
    ips = tuple(ip for ip in usable if ":" not in ip) or tuple(usable)
    state = context.discovery
    for seed in context.settings.seeds:
        if seed.host == event.hostname:
            if ips != state.resolved.get(seed.host):
                state.own_names.pop(seed.host, None)
            state.resolved[seed.host] = ips
            for ip in ips:
                add_lead(context, Seed(state.own_names.get(seed.host, ip), seed.bus_port))


def add_lead(context: Context, address: Seed) -> None:
    leads = context.discovery.leads
    if address not in leads:
        for old in [old for old, seen_ms in leads.items() if context.now_ms - seen_ms > LEAD_MS]:
            del leads[old]
    leads[address] = context.now_ms


def addresses(context: Context) -> frozenset[Seed]:
    """What the seeds resolve to, and the recent leads."""
    state, seeds = context.discovery, context.settings.seeds
    named = {
        Seed(state.own_names.get(name, ip), port)
        for name, port in seeds
        for ip in state.resolved.get(name, ())
    }
    return frozenset(named).union(each for each, at in state.leads.items() if context.now_ms - at <= LEAD_MS)


def unresolved(context: Context) -> list[str]:
    return [seed.host for seed in context.settings.seeds if not context.discovery.resolved.get(seed.host)]


# Calling


def peers(context: Context) -> dict[Seed, Peer]:
    """The nodes that answer, by the address that we call. A seed may lead to this node too."""
    return {address: call.peer for address, call in context.discovery.calls.items() if call.peer is not None}


def keep_calling(context: Context, wanted: AbstractSet[Seed]) -> None:
    """Call exactly these addresses. Runs in each sweep."""
    calls, now_ms = context.discovery.calls, context.now_ms
    for address in sorted(calls.keys() - wanted):
        _hang_up(context, calls.pop(address))
    if not wanted:
        return
    hello, due = own_hello(context), []
    for address in sorted(wanted):
        call = calls.setdefault(address, Call())
        link = context.view.links.get(call.link)
        if link is None or now_ms - call.heard_ms > links.handshake_timeout_ms(context):
            _hang_up(context, call)
            due += [address] if now_ms >= call.dialed_ms + REPEAT_MS else []
        elif link.connected and (hello != call.sent or now_ms >= call.sent_ms + REPEAT_MS):
            call.sent, call.sent_ms = hello, now_ms
            names = (name for name, ips in context.discovery.resolved.items() if ips == (address.host,))
            payload = hello._replace(called=(address.host, *names)).encode()
            context.send(link, Module(context.header(), MODULE_ID, CALL, payload))
    context.rng.shuffle(due)
    for address in sorted(due, key=lambda address: calls[address].dialed_ms)[:DIALS_PER_TICK]:
        call = calls[address]
        call.link, call.dialed_ms, call.heard_ms = links.dial(context, "", *address).id, now_ms, now_ms


def _hang_up(context: Context, call: Call) -> None:
    call.peer = call.sent = None
    links.hang_up(context, call.link)


def on_closed(context: Context, event: LinkClosed) -> None:
    for call in context.discovery.calls.values():
        if call.link == event.link:
            call.peer, call.error = None, event.error


def record_answer(context: Context, link: Link, peer: Peer) -> None:
    for call in context.discovery.calls.values():
        if call.link == link.id:
            call.peer, call.heard_ms, call.error = peer, context.now_ms, ""


def answer(context: Context, link: Link) -> None:
    context.send(link, Module(context.header(), MODULE_ID, ANSWER, own_hello(context).encode()))
