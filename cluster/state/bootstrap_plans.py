"""The plan of a founding, and a node's promises. The rules are in layout/bootstrap.py."""

from __future__ import annotations

from typing import NamedTuple

from shoal.cluster.settings import Layout, Seed
from shoal.cluster.state.markers import NO_TERM, Term, parse_id, parse_number, parse_term
from shoal.cluster.state.names import bus_address
from shoal.cluster.state.spec import format_layout, parse_layout


class Seat(NamedTuple):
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


class Plan(NamedTuple):
    """A whole new cluster. `seats` lists one shard after the other, each with its primary first."""

    ballot: Term
    cluster_id: str
    layout: Layout
    seats: tuple[Seat, ...]

    @property
    def proposer(self) -> str:
        return self.ballot.node

    @property
    def ids(self) -> frozenset[str]:
        return frozenset(seat.id for seat in self.seats)

    @property
    def shards(self) -> list[tuple[Seat, ...]]:
        size = 1 + self.layout.replicas
        return [self.seats[at : at + size] for at in range(0, len(self.seats), size)]

    @property
    def starters(self) -> tuple[Seat, ...]:
        """The nodes that may be the first to carry it out. The proposer is one only if it is alone."""
        return tuple(seat for seat in self.seats if seat.id != self.proposer) or self.seats

    def __str__(self) -> str:
        return ",".join(map(str, (self.ballot, self.cluster_id, format_layout(self.layout), *self.seats)))


class Promises(NamedTuple):
    """`plans` are those that may yet be carried out. A proposer lists its own once all have promised."""

    ballot: Term = NO_TERM
    """The node accepts no plan with a smaller one."""
    plans: tuple[Plan, ...] = ()

    def __str__(self) -> str:
        return ";".join(map(str, (self.ballot, *self.plans)))


NO_PROMISES = Promises()


# Parsing. These functions raise ValueError.


def parse_promises(text: str) -> Promises:
    ballot, *plans = text.split(";")
    return Promises(parse_term(ballot), tuple(map(parse_plan, plans)))


def parse_plan(text: str) -> Plan:
    ballot, cluster_id, layout, *seats = text.split(",")
    plan = Plan(
        parse_term(ballot), parse_id(cluster_id), parse_layout(layout), tuple(map(_parse_seat, seats))
    )
    if not len(plan.seats) == len(plan.ids) == plan.layout.nodes:
        raise ValueError("a plan does not have the nodes of its layout")
    return plan


def _parse_seat(text: str) -> Seat:
    node_id, ip, *ports = text.split("/")
    port, bus_port, secondary_port = map(parse_port, ports)
    return Seat(parse_id(node_id), bus_address(ip), port, bus_port, secondary_port)


def parse_port(text: str) -> int:
    if (port := parse_number(text)) > 65535:
        raise ValueError(f"{port} is not a port")
    return port
