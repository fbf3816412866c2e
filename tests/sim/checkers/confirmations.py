"""In durable mode, no two primaries of a shard both confirm writes."""

from __future__ import annotations

from shoal.cluster.state.markers import NO_TERM, Marker, Term
from tests.sim.checkers import Violation
from tests.sim.nodes.node import Node


class OnePrimaryConfirms:
    """Once a term has confirmed a marker, no earlier term confirms one that it sends afterward.

    A marker that was sent before may still be confirmed: its acknowledgment was in transit.
    """

    def __init__(self) -> None:
        self._latest: dict[str, Term] = {}
        self._first_late: dict[tuple[str, Term], int] = {}

    def sent(self, marker: Marker) -> None:
        if marker.term < self._latest.get(marker.shard, NO_TERM):
            self._first_late.setdefault((marker.shard, marker.term), marker.sequence)

    def confirmed(self, node: Node, marker: Marker, sequence: int) -> None:
        latest = self._latest[marker.shard] = max(marker.term, self._latest.get(marker.shard, NO_TERM))
        if sequence >= self._first_late.get((marker.shard, marker.term), sequence + 1):
            raise Violation(f"two primaries confirm writes: {node} in term {marker.term}, after {latest}")
