"""What makes nodes one self-managing cluster: its id, and its layout. See layout/charters.py."""

from __future__ import annotations

from typing import NamedTuple

from shoal.cluster.settings import Layout
from shoal.cluster.state.markers import Term, parse_id, parse_number, parse_term

MODULE_ID = int.from_bytes(b"ShoalCha")
"""Notices travel as MODULE messages, which other servers ignore."""


class Charter(NamedTuple):
    """One value for the whole cluster. Of two charters, the greater one is in force."""

    version: Term
    """A counter, and the node that wrote this version."""
    cluster_id: str
    layout: Layout

    def __str__(self) -> str:
        return f"{self.version}/{self.cluster_id}/{format_layout(self.layout)}"


class Notice(NamedTuple):
    """A member's charter, for a node that it knows."""

    receiver: str
    charter: Charter

    def encode(self) -> bytes:
        return f"{self.receiver} {self.charter}".encode()

    @classmethod
    def decode(cls, payload: bytes) -> Notice:
        """Raises ValueError. Later versions may add fields."""
        receiver, charter, *_ = payload.decode("ascii").split()
        return cls(receiver, parse_charter(charter))


def format_layout(layout: Layout) -> str:
    return f"{layout.shards}x{layout.replicas}"


# Parsing. These functions raise ValueError.


def parse_layout(text: str) -> Layout:
    shards, _, replicas = text.partition("x")
    return Layout(parse_number(shards), parse_number(replicas)).checked()


def parse_layouts(text: str) -> tuple[Layout, ...]:
    return tuple(map(parse_layout, text.split("+")))


def parse_charter(text: str) -> Charter:
    version, cluster_id, layout = text.split("/")
    return Charter(parse_term(version), parse_id(cluster_id), parse_layout(layout))
