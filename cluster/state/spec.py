"""What makes nodes one self-managing cluster: its id, and its layout. See layout/specs.py."""

from __future__ import annotations

from typing import NamedTuple

from shoal.cluster.settings import Layout
from shoal.cluster.state.markers import Term, parse_id, parse_number, parse_term

MODULE_ID = int.from_bytes(b"ShoalCha")
"""Notices travel as MODULE messages, which other servers ignore."""
UNKNOWN, RETURNING = 2, 3
"""The kinds of notice besides a question and a report (see layout/rejoin.py)."""


class Spec(NamedTuple):
    """One value for the whole cluster. Of two specs, the one with the greater rank is in force."""

    version: Term
    """A counter, and the node that wrote this version."""
    cluster_id: str
    layout: Layout
    former_shards: tuple[str, ...] | None = None
    """While the number of shards has yet to follow the layout: the ids of those from before the change.

    A shard leaves this list when its drain begins (see layout/planning/resharding.py).
    """

    @property
    def rank(self) -> tuple[Term, str, Layout, bool, int, tuple[str, ...]]:
        """A change advances and ends within its version, so that it cannot override the next change."""
        former = self.former_shards or ()
        return self.version, self.cluster_id, self.layout, self.former_shards is None, -len(former), former

    def __str__(self) -> str:
        text = f"{self.version}/{self.cluster_id}/{format_layout(self.layout)}"
        return text if self.former_shards is None else f"{text}/{'+'.join(self.former_shards)}"


class SpecNotice(NamedTuple):
    """A member's spec, for a node that it knows."""

    receiver: str
    spec: Spec
    shard: str = ""
    """The sender's shard id. Only versions that have the cluster record send it."""

    def encode(self) -> bytes:
        return f"{self.receiver} {self.spec} {self.shard}".encode()

    @classmethod
    def decode(cls, payload: bytes) -> SpecNotice:
        """Raises ValueError. Later versions may add fields."""
        receiver, spec, *more = payload.decode("ascii").split()
        return cls(receiver, parse_spec(spec), *map(parse_id, more[:1]))


def format_layout(layout: Layout) -> str:
    return f"{layout.shards}x{layout.replicas}"


# Parsing. These functions raise ValueError.


def parse_layout(text: str) -> Layout:
    shards, _, replicas = text.partition("x")
    return Layout(parse_number(shards), parse_number(replicas)).checked()


def parse_layouts(text: str) -> tuple[Layout, ...]:
    return tuple(map(parse_layout, text.split("+")))


def parse_spec(text: str) -> Spec:
    version, cluster_id, layout, *rest = text.split("/", 3)
    former = tuple(map(parse_id, filter(None, rest[0].split("+")))) if rest else None
    return Spec(parse_term(version), parse_id(cluster_id), parse_layout(layout), former)
