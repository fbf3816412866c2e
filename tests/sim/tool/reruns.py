"""Checks that a command converges: killed at any step and run again, it reaches the same end state.

A step is a write to a socket with a command that may change a node. The simulation is deterministic, so each
trial builds the same cluster, and repeats the uninterrupted run up to its step.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

import hiredis

from shoal.cluster.slot_sets import ranges_of
from tests.sim.nodes.cluster import NODE_TIMEOUT_MS, Cluster
from tests.sim.nodes.node import Node
from tests.sim.nodes.tool import ToolKilled, run_tool

_READS = {
    *("AUTH", "HELLO", "PING", "SELECT", "CLIENT", "COMMAND", "INFO", "DBSIZE", "MEMORY", "ROLE", "TIME"),
    *("CONFIG GET", "ACL LIST", "ACL CAT", "ACL WHOAMI", "FUNCTION LIST", "FUNCTION DUMP", "MODULE LIST"),
    *("CLUSTER NODES", "CLUSTER PEERS", "CLUSTER INFO", "CLUSTER SLOTS", "CLUSTER HELP", "CLUSTER MYID"),
    *("CLUSTER COUNTKEYSINSLOT", "CLUSTER GETKEYSINSLOT", "CLUSTER SLOT-STATS", "CLUSTER GETSLOTMIGRATIONS"),
    "CLUSTER SHARDS",
    "CLUSTER FORGOTTEN",
    "CLUSTER EVENTS",
    *("SUBSCRIBE", "UNSUBSCRIBE"),
}


def address(node: Node) -> str:
    return "{}:{}".format(*node.address)


@dataclass(frozen=True)
class Invocation:
    """The command line `shoal COMMAND FIRST ARGUMENTS`, and the cluster on which it runs."""

    cluster: Cluster
    command: str
    arguments: Sequence[object] = ()
    first: Node | None = None

    def run(self, kill_after: Callable[[bytes], bool] = lambda sent: False) -> dict[str, Any]:
        """Run the command, which must succeed. Returns its report."""
        status, report = run_tool(
            self.cluster, self.command, *self.arguments, first=self.first, kill_after=kill_after
        )
        assert status == 0, report["errors"] + report["warnings"]
        return report

    def kill_at(self, step: int) -> None:
        """Run the command, and kill it when it has sent this step. The first is 1."""
        try:
            self.run(_Steps(last=step))
        except* ToolKilled:
            pass
        else:
            raise AssertionError(f"the command has ended before step {step}")


class _Steps:
    """Records the steps, and asks for the kill after the `last`."""

    def __init__(self, last: int | None = None) -> None:
        self._last = last
        self.sent: list[str] = []

    def __call__(self, data: bytes) -> bool:
        reader = hiredis.Reader(encoding="utf-8", errors="replace")
        reader.feed(data)
        for words in iter(reader.gets, False):
            if _READS.isdisjoint((words[0], " ".join(words[:2]))):
                self.sent.append(" ".join(words[:4]))
                break
        return len(self.sent) == self._last


def end_state(cluster: Cluster) -> dict[str, object]:
    """Describe each running node: its keys, and the members, roles and slots in its view.

    Nodes go by their names, because a reset draws a new ID.
    """
    names = {node.id: node.name for node in cluster.alive}
    state: dict[str, object] = {}
    for node in cluster.alive:
        state[f"view of {node}"] = sorted(
            (
                names.get(each.id, "gone"),
                names.get(each.shard_primary.id, "gone"),
                [*ranges_of(each.slot_bits)],
            )
            for each in node.view.nodes.values()
        )
        state[f"open slots of {node}"] = sorted({*node.view.migrating, *node.view.importing})
        state[f"keys of {node}"] = cluster.ask_all(node, [("DBSIZE",), ("DEBUG", "DIGEST")])
    return state


def check_converges(
    prepare: Callable[[], Invocation],
    *,
    pauses_ms: Sequence[int] = (20,),
    describe: Callable[[Cluster], object] = end_state,
) -> Cluster:
    """Kill a command after each step, and run it again after each pause. Returns the uninterrupted cluster.

    `prepare` must build the same cluster each time. The second run must succeed.
    """
    reference = prepare()
    steps = _Steps()
    reference.run(steps)
    assert steps.sent, "the command changes nothing"
    reference.cluster.run(2 * NODE_TIMEOUT_MS)
    expected = describe(reference.cluster)
    assert not any(node.view.migrating or node.view.importing for node in reference.cluster.alive)

    for step, sent in enumerate(steps.sent, 1):
        for pause_ms in pauses_ms:
            try:
                trial = prepare()
                trial.kill_at(step)
                trial.cluster.run(pause_ms)
                trial.run()
                _await_state(trial.cluster, describe, expected)
            except Exception as failure:
                failure.add_note(f"{pause_ms} ms after a kill at step {step} of {len(steps.sent)}: {sent}")
                raise
    return reference.cluster


def _await_state(cluster: Cluster, describe: Callable[[Cluster], object], expected: object) -> None:
    """Give gossip and replication as much time as they had after the uninterrupted run."""
    deadline = cluster.scheduler.now + 2 * NODE_TIMEOUT_MS
    while (found := describe(cluster)) != expected:
        assert cluster.scheduler.now < deadline, f"the end state is\n{found}\ninstead of\n{expected}"
        cluster.run(100)
