"""Parses INFO reasons, in which a node lists its own problems, like the conditions of Kubernetes. No I/O.

The tool need not know a condition to report it.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from itertools import count
from typing import NamedTuple

from shoal.cli.topology.views import parse_slot_ranges

InfoByNode = Mapping[str, Mapping[str, str]]
"""The fields of INFO and CLUSTER INFO, by node ID."""

_FIELDS = ("name", "stops", "text", "cure", "nodes", "slots", "command")
_CONFIGURED_LIMITS = frozenset({"memory-full", "max-clients", "outside-primary"})
"""With these, a node works as it was set up to."""
_LOST_REDUNDANCY = frozenset({"hung-disk", "failed-rewrite", "failed-nodes-conf", "stalled-replica"})


class Condition(NamedTuple):
    """One active problem of a node. `nodes` and `slots` are those involved, and `command` fixes it."""

    code: str
    stops: str
    """What it impairs. "rollout" is only the readiness probe, and "upkeep" only background work."""
    message: str
    remedy: str
    nodes: frozenset[str] = frozenset()
    slots: int = 0
    command: str = ""

    @property
    def stops_clients(self) -> bool:
        return self.stops not in ("rollout", "upkeep")

    @property
    def is_background_only(self) -> bool:
        return self.stops == "upkeep"

    @property
    def reduces_redundancy(self) -> bool:
        """Whether it costs a copy of the data or a vote, without stopping clients."""
        return self.code in _LOST_REDUNDANCY

    @property
    def is_outage(self) -> bool:
        """Whether a primary with this condition serves no keys, or completes no writes."""
        return self.stops_clients and self.code not in _CONFIGURED_LIMITS

    def summary(self, node: object) -> str:
        states = {"keys": "serves no keys", "rollout": "is not ready"}
        return f"{node} {states.get(self.stops, 'is not in full service')}: {self.message}."


CRASH_LOOP = Condition(
    "crash-loop",
    "some",
    "it keeps exiting and restarting",
    "Read its log for the cause, such as a full disk, or the kernel's log for a lack of memory.",
)
"""The condition of a node in `crash_looping`, which only its peers can observe."""
_CLUSTER_DOWN = Condition(
    "cluster-down", "keys", "the cluster is down", "Start the missing nodes, or restore the cluster bus."
)
"""The only condition that Redis and Valkey show."""


def reported_conditions(fields: Mapping[str, str]) -> dict[str, Condition]:
    """Return a node's conditions by code, causes first."""
    if not has_structured_conditions(fields):
        return {_CLUSTER_DOWN.code: _CLUSTER_DOWN} if fields.get("cluster_state") == "fail" else {}
    return {row["name"]: _parse(row) for row in _reported_rows(fields)}


def nodes_named_by(fields: Mapping[str, str], code: str) -> frozenset[str]:
    """Return the IDs of the nodes that a condition is about. There are none unless it is active."""
    condition = reported_conditions(fields).get(code)
    return condition.nodes if condition else frozenset()


def crash_looping(states: InfoByNode) -> set[str]:
    """Return the IDs of the nodes that keep restarting, according to any of their peers."""
    return _named_by_any(states, "crash-loop")


def possible_winners(states: InfoByNode) -> set[str]:
    """Return the IDs of the replicas that may have won an election, according to any of their peers."""
    return _named_by_any(states, "open-election")


def _named_by_any(states: InfoByNode, code: str) -> set[str]:
    return {node for fields in states.values() for node in nodes_named_by(fields, code)}


def has_structured_conditions(fields: Mapping[str, str]) -> bool:
    """Whether the node reports its conditions. Redis and Valkey do not."""
    return "reasons_version" in fields


def _reported_rows(fields: Mapping[str, str]) -> Iterator[dict[str, str]]:
    for number in count():
        if f"reason{number}_name" not in fields:
            return
        yield {name: fields.get(f"reason{number}_{name}", "") for name in _FIELDS}


def _parse(row: Mapping[str, str]) -> Condition:
    return Condition(
        code=row["name"],
        stops=row["stops"],
        message=row["text"],
        remedy=row["cure"],
        nodes=frozenset(row.get("nodes", "").split()),
        slots=parse_slot_ranges(row.get("slots", "")),
        command=row.get("command", ""),
    )
