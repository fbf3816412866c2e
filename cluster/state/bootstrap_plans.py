"""Bootstrap plans and promises, as nodes.conf stores them. The rules are in layout/bootstrap.py."""

from __future__ import annotations

from typing import NamedTuple

from shoal.cluster.settings import Layout, Seed
from shoal.cluster.state.desired_state import format_layout, parse_layout
from shoal.cluster.state.markers import NO_TERM, Term, parse_id, parse_number, parse_term
from shoal.cluster.state.names import bus_address


class Endpoint(NamedTuple):
    """A node's ID and address, as the header of its packets has them."""

    id: str
    ip: str
    port: int
    """The client port: the one with TLS if the bus uses TLS."""
    bus_port: int
    secondary_port: int
    """The other client port, or 0."""

    @property
    def address(self) -> Seed:
        return Seed(self.ip, self.bus_port)

    def __str__(self) -> str:
        return "/".join(map(str, self))


class BootstrapPlan(NamedTuple):
    """The complete topology of a new cluster."""

    ballot: Term
    """A number and the proposer's ID. It identifies the plan, and orders it among its rivals."""
    cluster_id: str
    layout: Layout
    nodes: tuple[Endpoint, ...]
    """Exactly the nodes that the layout needs: shard by shard, each with its primary first."""

    @property
    def proposer(self) -> str:
        return self.ballot.node

    @property
    def ids(self) -> frozenset[str]:
        return frozenset(node.id for node in self.nodes)

    @property
    def shards(self) -> list[tuple[Endpoint, ...]]:
        size = 1 + self.layout.replicas
        return [self.nodes[at : at + size] for at in range(0, len(self.nodes), size)]

    @property
    def starters(self) -> tuple[Endpoint, ...]:
        """The nodes that may be the first to install the plan. The proposer is one only if it is alone."""
        return tuple(node for node in self.nodes if node.id != self.proposer) or self.nodes

    def __str__(self) -> str:
        return ",".join(map(str, (self.ballot, self.cluster_id, format_layout(self.layout), *self.nodes)))


class Promises(NamedTuple):
    """What an empty node has promised during a bootstrap."""

    ballot: Term = NO_TERM
    """The greatest promised ballot. The node accepts no plan with a smaller one."""
    plans: tuple[BootstrapPlan, ...] = ()
    """The plans that may yet be installed. A proposer lists its own only once all have promised it."""

    @property
    def latest(self) -> BootstrapPlan | None:
        """The plan with the promised ballot, if the node holds it."""
        return next((plan for plan in self.plans if plan.ballot == self.ballot), None)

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
        parse_term(ballot), parse_id(cluster_id), parse_layout(layout), tuple(map(_parse_endpoint, nodes))
    )
    if not len(plan.nodes) == len(plan.ids) == plan.layout.nodes:
        raise ValueError("a plan does not have the nodes of its layout")
    return plan


def _parse_endpoint(text: str) -> Endpoint:
    node_id, ip, *ports = text.split("/")
    port, bus_port, secondary_port = map(parse_port, ports)
    return Endpoint(parse_id(node_id), bus_address(ip), port, bus_port, secondary_port)


def parse_port(text: str) -> int:
    if (port := parse_number(text)) > 65535:
        raise ValueError(f"{port} is not a port")
    return port
