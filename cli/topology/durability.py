"""Reads from INFO why a shard in durable mode waits, and whether it is set up badly. No I/O.

Such a shard acknowledges a write only when `cluster-durable-replicas` replicas have it.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from shoal.cli.topology.conditions import InfoByNode, nodes_named_by, reported_conditions
from shoal.cli.topology.liveness import down_among
from shoal.cli.topology.remedies import (
    LastResort,
    abandon_lost_nodes,
    replica_remedy,
)
from shoal.cli.topology.views import LiveNode, Topology


@dataclass(frozen=True, slots=True)
class DurableProblem:
    cause: str
    summary: str
    advice: str
    nodes: Sequence[str]
    is_outage: bool
    safe_command: str = ""
    lost: frozenset[str] = frozenset()
    """The nodes that are down, and that the shard waits for until they return or are forgotten."""

    def last_resort(self, view: Topology) -> LastResort | None:
        return abandon_lost_nodes(view) if self.lost else None

    def full_advice(self, view: Topology) -> str:
        """Return the advice and its command, as one paragraph."""
        if self.safe_command:
            return f"{self.advice} Run: {self.safe_command}"
        return f"{self.advice} {self.last_resort(view)}" if self.lost else self.advice

    @property
    def fails_check(self) -> bool:
        return self.is_outage or self.cause == "durable-mismatch"


def find_durable_problems(view: Topology, states: InfoByNode) -> Iterator[DurableProblem]:
    """Yield each shard's mismatched settings, missing leader and missing replicas."""
    shards: dict[str, list[LiveNode]] = {}
    for node in view.nodes:
        if "role" in states.get(node.id, {}):
            shards.setdefault(node.entry.primary_id or node.id, []).append(node)
    for nodes in shards.values():
        yield from _disagreement(nodes, states)
        for node in nodes:
            yield from _waiting_for_term(view, node, states[node.id])
            if node.entry.ranges:
                yield from _missing_replicas(view, states, node)


def needed_replicas(state: Mapping[str, str]) -> int:
    """Return how many replicas must confirm each write. It is 0 outside durable mode."""
    text = state.get("durable_replicas", "")
    return int(text) if text.isdecimal() and len(text) <= 2 else 0


def _disagreement(nodes: Sequence[LiveNode], states: InfoByNode) -> Iterator[DurableProblem]:
    needed = {node.address: needed_replicas(states[node.id]) for node in nodes}
    if len(set(needed.values())) > 1:
        values = ", ".join(f"{address} has {value}" for address, value in needed.items())
        yield DurableProblem(
            "durable-mismatch",
            f"The nodes of a shard disagree about cluster-durable-replicas: {values}.",
            "Set one value on all of them. Until then, a failover may stall or lose writes.",
            [node.id for node in nodes],
            is_outage=False,
        )


def _waiting_for_term(view: Topology, node: LiveNode, state: Mapping[str, str]) -> Iterator[DurableProblem]:
    """Report a node that may not lead, because another one may have newer writes or a quorum is missing."""
    condition = reported_conditions(state).get("no-term")
    if condition is None:
        return
    lost = down_among(view, condition.nodes) | _lost_fencing_voters(view, state)
    names = ", ".join(sorted(lost or condition.nodes)) or "the other nodes"
    yield DurableProblem(
        "durable-waiting",
        node.with_addresses(f"{node.address} {condition.message}."),
        node.with_addresses(f"Start or reconnect {names}, with the data files intact."),
        [node.id, node.entry.primary_id or node.id, *sorted(lost)],
        is_outage=True,
        lost=lost,
    )


def _missing_replicas(view: Topology, states: InfoByNode, node: LiveNode) -> Iterator[DurableProblem]:
    """Report a primary that lacks a write quorum, or would after one more failure."""
    state = states[node.id]
    needed = needed_replicas(state)
    replicas = [entry.id for entry in node.view if entry.primary_id == node.id]
    not_stalled = set(replicas) - nodes_named_by(state, "stalled-replica")
    conditions = reported_conditions(state)
    if state.get("durable_status", "ok") not in ("ok", "recovering") and "no-term" not in conditions:
        yield _no_write_quorum(view, states, node, replicas)
    elif needed and len(not_stalled) <= needed:
        add = f"shoal add-node NEW_NODE {node.address} --primary-id {node.address}"
        yield DurableProblem(
            "durable-no-spare",
            f"The shard of {node.address} has no spare replica, so writes stop when one node fails.",
            "Give cluster-layout one more replica." if node.is_self_managing else f"Add one: {add}",
            [node.id],
            is_outage=False,
        )


def _no_write_quorum(
    view: Topology, states: InfoByNode, node: LiveNode, replicas: Sequence[str]
) -> DurableProblem:
    """Explain why too few replicas confirm a durable primary's writes, and what helps."""
    state = states[node.id]
    needed = needed_replicas(state)
    down = down_among(view, replicas)
    stalled = nodes_named_by(state, "stalled-replica")
    effect = "refuses reads and writes" if state["durable_status"] == "unconfirmed" else "refuses writes"
    if "stalled-writes" in reported_conditions(state):
        effect = "holds new writes back"
    sentences = [f"{node.address} {effect}, because too few replicas confirm its writes. It needs {needed}."]
    linked = 0
    for replica in replicas:
        if replica in down:
            sentences.append(f"{replica} is down.")
        elif replica in stalled:
            sentences.append(f"{replica} is running, but its replication makes no progress.")
        elif states.get(replica, {}).get("master_link_status") == "up":
            linked += 1
    advice, command = replica_remedy(view, states, node)
    lost = _lost_fencing_voters(view, state)
    if down and linked >= needed and not node.listed_ids("cluster_keepers"):
        # Without a fencing table to fence the lost members, only forgetting them lets others count.
        advice = "Start or reconnect its missing replicas. New ones do not count while those are members."
        lost = down
    return DurableProblem(
        "durable-no-replicas",
        node.with_addresses(" ".join(sentences)),
        advice,
        [node.id, *sorted(down | lost)],
        is_outage=True,
        safe_command=command,
        lost=lost,
    )


def _lost_fencing_voters(view: Topology, state: Mapping[str, str]) -> frozenset[str]:
    """Return the voters that are down, if too few are left to save the table that fences stale nodes."""
    return down_among(view, nodes_named_by(state, "no-record-quorum"))


def durable_replicas(replicas: int) -> int:
    """The value of `cluster-durable-replicas` with which a shard survives the loss of any minority."""
    return max(replicas // 2, 1)
