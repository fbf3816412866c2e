"""Gives the nodes of a founding their seats, and turns the plan into a view."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable

from shoal.cluster.effects import Level
from shoal.cluster.membership import links
from shoal.cluster.plans import even_ranges
from shoal.cluster.settings import Layout
from shoal.cluster.slot_owners import ownership
from shoal.cluster.slot_sets import ranges_to_bits
from shoal.cluster.state.bootstrap_plans import NO_PROMISES, BootstrapPlan, Endpoint
from shoal.cluster.state.context import Announcement, Context
from shoal.cluster.state.history import Kind
from shoal.cluster.state.record import Record
from shoal.cluster.state.seeking import Peer
from shoal.cluster.state.spec import Spec
from shoal.cluster.state.view import Node
from shoal.cluster.state.voter_list import VoterList
from shoal.cluster.voters.selection import MIN_VOTERS


def arrange(peers: Iterable[Peer], layout: Layout) -> tuple[Endpoint, ...]:
    """Take nodes from each zone in turn, and deal them to the shards zone by zone.

    So a shard has two nodes in one zone only if that zone has more nodes than there are shards. The host
    stands in for a missing zone. Each primary comes from the zone that has the fewest so far.
    """
    zones = {peer.endpoint: peer.hello.zone or peer.endpoint.ip for peer in peers}
    by_zone = sorted(zones, key=lambda seat: (zones[seat], seat.ip, seat.port))
    seen: Counter[str] = Counter()
    turns = {}
    for seat in by_zone:
        turns[seat] = seen[zones[seat]]
        seen[zones[seat]] += 1
    chosen = set(sorted(by_zone, key=turns.__getitem__)[: layout.nodes])
    deck = [seat for seat in by_zone if seat in chosen]
    primaries: Counter[str] = Counter()
    seats: list[Endpoint] = []
    for first in range(layout.shards):
        shard = sorted(deck[first :: layout.shards], key=lambda seat: primaries[zones[seat]])
        primaries[zones[shard[0]]] += 1
        seats += shard
    return tuple(seats)


def install(context: Context, plan: BootstrapPlan) -> None:
    """Save the whole cluster in one step. From here on, a node that is missing is one that has failed."""
    view, me, count = context.view, context.myself, plan.layout.shards
    context.persist(fsync=True)
    view.spec, view.promises = Spec(plan.ballot, plan.cluster_id, plan.layout), NO_PROMISES
    view.current_epoch = max(view.current_epoch, count)
    if count < MIN_VOTERS <= len(plan.nodes):
        view.ballot, view.voters = plan.ballot, VoterList(plan.ballot, 0, (plan.ids,))
    for number, (seats, slots) in enumerate(zip(plan.shards, even_ranges(count), strict=True)):
        primary, *replicas = nodes = [me if seat.id == me.id else add_node(context, seat) for seat in seats]
        for node in nodes:
            node.shard_id, node.knows_us = f"{plan.cluster_id[:36]}{number:04x}", True
        primary.config_epoch = number + 1
        view.assign(ranges_to_bits([slots]), primary)
        for replica in replicas:
            if replica is me:
                ownership.become_replica(context, primary)
                me.is_outdated = False  # no keys are a true copy of a new shard
            else:
                view.make_replica(replica, primary)
    view.record = Record(ballot=plan.ballot, keepers=VoterList(plan.ballot, 0, (view.voter_ids,)))
    context.awaits_majority = bool(me.replicas)  # we may be so late that one of them has replaced us
    context.log(Level.NOTICE, f"Founded cluster {plan.cluster_id} with cluster-layout {plan.layout}.")
    context.record_own(Kind.MEMBER, f"is a founder of cluster {plan.cluster_id}")
    context.announcement = Announcement()  # the plan has told each founder of all others
    context.changed(announce=True)


def add_node(context: Context, seat: Endpoint) -> Node:
    """Add a node by its id. Unlike a handshake, this cannot reach whichever node has the address by now."""
    node = Node(seat.id, context.now_ms, seat.ip, is_primary=True, noaddr=not seat.ip)
    links.learn_ports(context, node, seat.port, seat.bus_port, seat.secondary_port)
    context.view.add(node)
    context.introduce(node)
    context.persist(fsync=True)
    if seat.ip:
        links.connect(context, node)
    return node
