"""Replicas that have missed a deletion begin to vote. Random runs rarely change the voters at such a time."""

from __future__ import annotations

from tests.sim.checkers.shared_names import Change, Name
from tests.sim.nodes.cluster import NODE_TIMEOUT_MS
from tests.sim.nodes.node import PORT, Node
from tests.sim.shared_state.sharing import Sharing


class NewVoters:
    """Checks that a restarted replica does not finish its catch-up with the deleted user."""

    def __init__(self, seed: int) -> None:
        self.cluster = Sharing(seed, replicas=(2,))
        self._user = Name("user", "app")

    def run(self) -> None:
        cluster = self.cluster
        primary, replica, _ = cluster.nodes
        self._change(primary, 1)
        cluster.isolate(primary, port=PORT)
        self._change(primary, None)
        for node in cluster.nodes:
            cluster.ask(node, "CONFIG", "SET", "cluster-replicas-vote", "yes")
        cluster.run(3 * NODE_TIMEOUT_MS)

        replica.kill()
        replica.start()
        cluster.run(NODE_TIMEOUT_MS)
        cluster.scheduler.after(3 * NODE_TIMEOUT_MS, cluster.network.heal)
        cluster.run_until(cluster.has_caught_up, "the replica catches up")
        self._user.check(self._user.value_on(replica), f"on {replica}")

    def _change(self, node: Node, value: int | None) -> None:
        """Set the user, or delete it with None, and record that as acknowledged."""
        self.cluster.ask(node, *self._user.command(value))
        now_ms = self.cluster.scheduler.now
        self._user.changes.append(Change(value, sent_ms=now_ms, acknowledged_ms=now_ms, ended_ms=now_ms))
