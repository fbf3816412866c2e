"""The desired state of a self-managing cluster. The rules are in layout/desired_states.py."""

from __future__ import annotations

from typing import NamedTuple

from shoal.cluster.settings import Layout
from shoal.cluster.state.markers import Term, parse_id, parse_number, parse_term

MODULE_ID = int.from_bytes(b"ShoalCha")
"""The desired state travels in MODULE messages, which other servers ignore."""


class DesiredState(NamedTuple):
    """A cluster's identity and intended size. Of two, the one with the greater rank is in force."""

    version: Term
    """A counter, and the node that wrote this version."""
    cluster_id: str
    """Tells clusters apart, so that two never merge."""
    layout: Layout
    """The desired numbers of shards and replicas."""
    former_shards: tuple[str, ...] | None = None
    """During resharding: the IDs of the shards from before it. None while no slot has to move.

    A shard leaves this list when its drain begins (see layout/planning/resharding.py).
    """

    @property
    def rank(self) -> tuple[Term, str, Layout, bool, int, tuple[str, ...]]:
        """The sort key of desired states: the version, and then the progress of its resharding.

        Progress writes no new version, so that it cannot override an operator's next change.
        """
        former = self.former_shards or ()
        return self.version, self.cluster_id, self.layout, self.former_shards is None, -len(former), former

    def __str__(self) -> str:
        text = f"{self.version}/{self.cluster_id}/{format_layout(self.layout)}"
        return text if self.former_shards is None else f"{text}/{'+'.join(self.former_shards)}"


def format_layout(layout: Layout) -> str:
    return f"{layout.shards}x{layout.replicas}"


# Parsing. These functions raise ValueError.


def parse_layout(text: str) -> Layout:
    shards, _, replicas = text.partition("x")
    return Layout(parse_number(shards), parse_number(replicas)).checked()


def parse_layouts(text: str) -> tuple[Layout, ...]:
    return tuple(map(parse_layout, text.split("+")))


def parse_desired_state(text: str) -> DesiredState:
    version, cluster_id, layout, *rest = text.split("/", 3)
    former = tuple(map(parse_id, filter(None, rest[0].split("+")))) if rest else None
    return DesiredState(parse_term(version), parse_id(cluster_id), parse_layout(layout), former)
