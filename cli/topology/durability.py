"""Reads from INFO why a shard in durable mode waits, and whether it is set up badly. No I/O."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from shoal.cli.topology.views import LiveNode, Topology

States = Mapping[str, Mapping[str, str]]
"""The fields of INFO replication, by node id."""


@dataclass(frozen=True, slots=True)
class DurableProblem:
    cause: str
    summary: str
    advice: str
    nodes: Sequence[str]
    is_outage: bool

    @property
    def fails_check(self) -> bool:
        return self.is_outage or self.cause == "durable-mismatch"


def find_durable_problems(view: Topology, states: States) -> Iterator[DurableProblem]:
    shards: dict[str, list[LiveNode]] = {}
    for node in view.nodes:
        if "role" in states.get(node.id, {}):
            shards.setdefault(node.line.primary_id or node.id, []).append(node)
    for nodes in shards.values():
        yield from _disagreement(nodes, states)
        for node in nodes:
            yield from _waiting_for_term(view, node, states[node.id])
            if node.line.ranges:
                yield from _missing_replicas(node, states[node.id])


def needed_replicas(state: Mapping[str, str]) -> int:
    text = state.get("durable_replicas", "")
    return int(text) if text.isdecimal() and len(text) <= 2 else 0


def _disagreement(nodes: Sequence[LiveNode], states: States) -> Iterator[DurableProblem]:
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
    if obstacle := state.get("durable_obstacle"):
        for line in node.view:
            if line.is_addressable:
                obstacle = obstacle.replace(line.id, f"{line.host}:{line.port}")
        force = (
            f"run shoal del-node {view.seed} NODE_ID for each"
            if node.is_primary
            else "send CLUSTER FAILOVER TAKEOVER to the replica with the greatest durable_marker"
        )
        yield DurableProblem(
            "durable-waiting",
            f"{node.address} cannot lead its shard in durable mode: {obstacle}.",
            f"Start or reconnect the other nodes. To go on without them, which can lose writes, {force}.",
            [node.id, node.line.primary_id or node.id],
            is_outage=True,
        )


def _missing_replicas(node: LiveNode, state: Mapping[str, str]) -> Iterator[DurableProblem]:
    needed, status = needed_replicas(state), state.get("durable_status")
    replicas = sum(line.primary_id == node.id for line in node.view)
    add = f"shoal add-node NEW_NODE {node.address} --primary-id {node.address}"
    if status in ("no-replicas", "unconfirmed") and not state.get("durable_obstacle"):
        refused = "writes" if status == "no-replicas" else "reads and writes"
        replace = ", and spares take their seats." if node.keeps_layout else f", and run: {add}"
        spare = ", or start a spare" if node.state.get("cluster_keepers") else ""
        yield DurableProblem(
            "durable-no-replicas",
            f"{node.address} refuses {refused}, because too few replicas confirm its writes. "
            f"It needs {needed}.",
            f"Start or reconnect its replicas{spare}. Or remove the lost ones with shoal del-node{replace}",
            [node.id],
            is_outage=True,
        )
    elif needed and replicas <= needed:
        yield DurableProblem(
            "durable-no-spare",
            f"The shard of {node.address} has no spare replica, so writes stop when one node fails.",
            "Give cluster-layout one more replica." if node.keeps_layout else f"Add one: {add}",
            [node.id],
            is_outage=False,
        )


def durable_replicas(replicas: int) -> int:
    """The value of `cluster-durable-replicas` with which a shard survives the loss of any minority."""
    return max(replicas // 2, 1)
