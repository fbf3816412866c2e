"""Infers conditions and event tags for servers that do not report them: Redis, Valkey, and Shoal before 0.5.

Only this module matches on the wording of a node's conditions and events. Released wording cannot change.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping

from shoal.cluster.state.history import EVICTS_FOR_SLOTS, OUTDATED, SERVES_EMPTY, Tag, error_tags

_NODE_ID = re.compile(r"\b[0-9a-z]{40}\b")
_START_NODES = "Start the missing nodes, or restore the cluster bus."
_EVENT_PHRASES = {
    Tag.SNAPSHOT: "cannot save a snapshot",
    Tag.SET_BACK: "clock set back",
    Tag.OUTDATED: OUTDATED,
    Tag.SERVES_EMPTY: SERVES_EMPTY,
    Tag.EVICTS: EVICTS_FOR_SLOTS,
    Tag.CLAIMED: "claimed slots",
}


def infer_tags(event_text: str) -> tuple[Tag, ...]:
    """Derive from an event's wording the tags that a current node would send with it."""
    return *error_tags(event_text), *(tag for tag, phrase in _EVENT_PHRASES.items() if phrase in event_text)


def infer_replica_condition(event_text: str) -> str:
    """Return the code of the condition behind a replica's no-election event, or an empty string."""
    if "does not have its primary's data" in event_text:
        return "replica-empty"
    return "replica-too-old" if "disconnected from the primary for longer" in event_text else ""


def infer_conditions(fields: Mapping[str, str]) -> Iterator[dict[str, str]]:
    """Yield the rows that a current node would add to INFO reasons."""
    if "reasons" not in fields:
        yield from _membership_conditions(fields)
        if fields.get("cluster_state") == "fail":
            yield _row("cluster-down", "keys", "the cluster is down", _START_NODES)
    if obstacle := fields.get("durable_obstacle"):
        yield _row("no-term", "some", f"cannot lead its shard in durable mode: {obstacle}", _START_NODES)
    obstacle = fields.get("cluster_layout_obstacle", "")
    if obstacle.startswith("too few keepers"):
        yield _row("no-record-quorum", "upkeep", obstacle, _START_NODES)


def _membership_conditions(fields: Mapping[str, str]) -> Iterator[dict[str, str]]:
    """Read what Shoal 0.3 reports only in CLUSTER INFO."""
    if obstacle := fields.get("cluster_founding_obstacle"):
        remedy = "Remove that obstacle. The node then bootstraps a cluster, or joins one, by itself."
        if "CLUSTER LEAVE" in obstacle:
            remedy = "Stop it. To use it again, send it CLUSTER RESET HARD."
        yield _row("no-cluster-yet", "keys", f"outside any cluster: {obstacle}", remedy)
    elif remedy := fields.get("cluster_layout_obstacle", "").partition(" was forgotten, and ")[2]:
        yield _row("forgotten", "keys", "the cluster has forgotten this node", f"It {remedy}.")
    elif fields.get("cluster_shared_state") == "catching-up" and fields.get("cluster_size") != "0":
        remedy = "Its log names the nodes. Start them, open their client ports, or correct masterauth."
        yield _row("catching-up", "keys", "catching up with the shared state", remedy)


def _row(code: str, stops: str, message: str, remedy: str) -> dict[str, str]:
    """Build a condition. It `stops` all "keys", "some" commands, or only background work ("upkeep")."""
    nodes = " ".join(_NODE_ID.findall(message))
    return {"name": code, "stops": stops, "text": message, "cure": remedy, "nodes": nodes}
