"""Three simulated shards, and plain connections that stay open."""

from __future__ import annotations

from typing import Any

from shoal.cluster.slots import home_slot, key_slot
from tests.sim.nodes.client import Client
from tests.sim.nodes.cluster import Cluster
from tests.sim.nodes.node import PLAIN_PORT, Node
from tests.sim.single_shard.shard import Connection

B, C, A = KEYS = ("b", "c", "a")
"""One key in each shard."""


class PlainCluster(Cluster):
    """Database 1 lives on the second shard. The usual entry is the replica of the first."""

    def __init__(self, replicas: int = 1, **directives: Any) -> None:
        usual = {
            "cluster_whole_databases": True,
            "cluster_databases": 4,
            "cluster_require_full_coverage": False,
        }
        super().__init__(1, (replicas,) * 3, **{**usual, **directives})
        self.run(1500)  # the nodes learn each other's offsets
        self.entry = self.shards[0][-1]

    def plain(self, database: int = 0, node: Node | None = None) -> PlainConnection:
        node = node or self.entry
        connection = PlainConnection(self, node, Client(self.network, (node.host, PLAIN_PORT)))
        if database:
            assert connection("SELECT", database) == "OK"
        return connection

    def owner(self, key: str) -> Node:
        return self.owner_of(key_slot(key.encode()))

    def home(self, database: int) -> Node:
        return self.owner_of(home_slot(database))

    def links_on(self, node: Node) -> int:
        return sum(session.is_link for session in node.server.sessions.values())

    def fail_over(self, primary: Node) -> None:
        successor = next(
            node for node in self.alive if node.view.myself.primary is node.view.nodes[primary.id]
        )
        self.ask(successor, "CLUSTER", "FAILOVER")
        self.run_until(lambda: successor.view.myself.is_primary and self.is_settled(), "the roles change")

    def move(self, slot: int, target: Node) -> None:
        self.ask(self.owner_of(slot), "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", target.id)
        self.run_until(lambda: target.view.slot_owner[slot].is_myself and self.is_settled(), "the slot moves")


class PlainConnection(Connection):
    def pipeline(self, *lines: str) -> list[Any]:
        """Send the commands in one piece. Their arguments have no spaces."""
        self._client.send(*[line.split() for line in lines])
        return [self.receive() for _ in lines]

    def close(self) -> None:
        self._client.socket.close()
        self._shard.run(50)
