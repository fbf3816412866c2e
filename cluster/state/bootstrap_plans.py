"""The plan of a founding, and a node's promises. The rules are in layout/bootstrap.py."""

from __future__ import annotations

from typing import NamedTuple

from shoal.cluster.settings import Layout, Seed
from shoal.cluster.state.markers import NO_TERM, Term, parse_id, parse_number, parse_term
from shoal.cluster.state.names import bus_address
from shoal.cluster.state.spec import format_layout, parse_layout


class Endpoint(NamedTuple):
    """A founding node, with its ports as a header has them."""

    id: str
    ip: str
    port: int
    bus_port: int
    secondary_port: int

    @property
    def address(self) -> Seed:
        return Seed(self.ip, self.bus_port)

    def __str__(self) -> str:
        return "/".join(map(str, self))


class BootstrapPlan(NamedTuple):
    """A whole new cluster. `nodes` lists one shard after the other, each with its primary first."""

    ballot: Term
    cluster_id: str
    layout: Layout
    nodes: tuple[Endpoint, ...]

    @property
    def proposer(self) -> str:
        return self.ballot.node

    @property
    def ids(self) -> frozenset[str]:
        return frozenset(seat.id for seat in self.nodes)

    @property
    def shards(self) -> list[tuple[Endpoint, ...]]:
        size = 1 + self.layout.replicas
        return [self.nodes[at : at + size] for at in range(0, len(self.nodes), size)]

    @property
    def starters(self) -> tuple[Endpoint, ...]:
        """The nodes that may be the first to carry it out. The proposer is one only if it is alone."""
        return tuple(seat for seat in self.nodes if seat.id != self.proposer) or self.nodes

    def __str__(self) -> str:
        return ",".join(map(str, (self.ballot, self.cluster_id, format_layout(self.layout), *self.nodes)))


class Promises(NamedTuple):
    """`plans` are those that may yet be carried out. A proposer lists its own once all have promised."""

    ballot: Term = NO_TERM
    """The node accepts no plan with a smaller one."""
    plans: tuple[BootstrapPlan, ...] = ()

    def __str__(self) -> str:
        return ";".join(map(str, (self.ballot, *self.plans)))


NO_PROMISES = Promises()


# Parsing. These functions raise ValueError.


def parse_promises(text: str) -> Promises:
    ballot, *plans = text.split(";")
    return Promises(parse_term(ballot), tuple(map(parse_plan, plans)))


def parse_plan(text: str) -> BootstrapPlan:
    ballot, cluster_id, layout, *nodes = text.split(",")
    plan = BootstrapPlan(
        parse_term(ballot), parse_id(cluster_id), parse_layout(layout), tuple(map(_parse_seat, nodes))
    )
    if not len(plan.nodes) == len(plan.ids) == plan.layout.nodes:
        raise ValueError("a plan does not have the nodes of its layout")
    return plan


def _parse_seat(text: str) -> Endpoint:
    node_id, ip, *ports = text.split("/")
    port, bus_port, secondary_port = map(parse_port, ports)
    return Endpoint(parse_id(node_id), bus_address(ip), port, bus_port, secondary_port)


def parse_port(text: str) -> int:
    if (port := parse_number(text)) > 65535:
        raise ValueError(f"{port} is not a port")
    return port
