"""A planner for FT.PROFILE, whose steps count their matches and their time.

A `Step` (`steps.py`) runs one node of the query: it can `find` all matches, or `test` given documents.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from shoal.node.modules.search.index.parts import Ids
from shoal.node.modules.search.query import nodes
from shoal.node.modules.search.query.planner import Planner
from shoal.node.modules.search.query.steps import Found, Step, Tested
from shoal.node.modules.search.words import exact

MAX_LEVELS = 8
"""Deeper parts count for their parent. Clients and shards limit the nesting of a reply."""

_TYPES: dict[type[nodes.Node], bytes] = {
    nodes.Everything: b"WILDCARD", nodes.And: b"INTERSECT", nodes.Or: b"UNION", nodes.Not: b"NOT",
    nodes.Maybe: b"OPTIONAL", nodes.Word: b"TEXT", nodes.Phrase: b"TEXT", nodes.Pattern: b"UNION",
    nodes.Tags: b"TAG", nodes.Range: b"NUMERIC", nodes.Circle: b"GEO", nodes.Missing: b"MISSING",
    nodes.Similar: b"METRIC - VECTOR DISTANCE", nodes.Region: b"GEOSHAPE",
}  # fmt: skip


@dataclass
class Meter:
    """The time and the count of an iterator or a result processor, as Redis calls them."""

    kind: bytes
    details: dict[bytes, Any] = field(default_factory=dict)
    ns: int = 0
    count: int = 0
    children: list[Meter] = field(default_factory=list)

    def reply(self) -> dict[bytes, Any]:
        """Return this meter and its children as FT.PROFILE shows them."""
        reply = {b"Type": self.kind, b"Time": self.ns / 1e6, b"Counter": self.count, **self.details}
        if self.children and self.kind in (b"NOT", b"OPTIONAL", b"VECTOR"):
            reply[b"Child iterator"] = self.children[0].reply()
        elif self.children:
            reply[b"Child iterators"] = [child.reply() for child in self.children]
        return reply


class MeasuringPlanner(Planner):
    def __init__(self, clock_ns: Callable[[], int], *arguments: Any) -> None:
        super().__init__(*arguments)
        self.top = Meter(b"")
        """Has the root as its child, and the time of the planning."""
        self._clock_ns = clock_ns
        self._parents = [self.top]

    def plan(self, node: nodes.Node) -> Step:
        """Plan a node, and wrap its step so that it reports to a new meter below that of its parent."""
        if len(self._parents) > MAX_LEVELS:
            return super().plan(node)
        kind = _TYPES.get(type(node)) or type(node).__name__.upper().encode()
        meter = Meter(kind, _details(node))
        began_ns = self._clock_ns()
        self._parents[-1].children.append(meter)
        self._parents.append(meter)
        step = super().plan(node)
        self._parents.pop()
        meter.ns = self.top.ns = self._clock_ns() - began_ns  # the root ends last
        meter.details[b"Size"] = int(step.estimate)
        return _Measured(step, meter, self._clock_ns)


def _details(node: nodes.Node) -> dict[bytes, Any]:
    """Return the `Term` or `Query type` by which FT.PROFILE identifies a leaf of the query."""
    match node:
        case nodes.Word():
            return {b"Term": node.text}
        case nodes.Phrase():
            return {b"Term": b" ".join(node.words)}
        case nodes.Tags():
            return {b"Term": b"|".join(v if isinstance(v, bytes) else v.text for v in node.values)}
        case nodes.Range():
            return {b"Term": b"%b - %b" % (exact(node.low), exact(node.high))}
        case nodes.Pattern():
            return {b"Query type": b"%b - %b" % (node.kind.encode(), node.text)}
    return {}


class _Measured(Step):
    """Runs a step, and adds its time and its number of matches to a meter."""

    def __init__(self, step: Step, meter: Meter, clock_ns: Callable[[], int]) -> None:
        self._step = step
        self._meter = meter
        self._clock_ns = clock_ns
        self.estimate = step.estimate

    def find(self) -> Found:
        began_ns = self._clock_ns()
        found = self._step.find()
        self._meter.ns += self._clock_ns() - began_ns
        self._meter.count += len(found[0])
        return found

    def test(self, ids: Ids) -> Tested:
        began_ns = self._clock_ns()
        tested = self._step.test(ids)
        self._meter.ns += self._clock_ns() - began_ns
        self._meter.count += int(tested[0].sum())
        return tested
