"""A simulated single shard, and connections that stay open."""

from __future__ import annotations

from typing import Any

import hiredis

from shoal.cluster.slots import SLOT_COUNT
from tests.sim.nodes.client import Client
from tests.sim.nodes.cluster import Cluster
from tests.sim.nodes.node import Node
from tests.unit.server.client import fields

CLOSED = "closed"


class Shard(Cluster):
    """A primary with two replicas. With `spare`, there is also a primary without slots."""

    def __init__(self, *, spare: bool = False, **directives: Any) -> None:
        directives = {"cluster_single_shard": True, "cluster_databases": 4, **directives}
        super().__init__(1, (2, 0) if spare else (2,), (SLOT_COUNT, 0) if spare else (), **directives)
        self.run(1500)  # the nodes learn each other's offsets

    @property
    def primary(self) -> Node:
        return self.owner_of(0)

    @property
    def replica(self) -> Node:
        return next(node for node in self.alive if node.view.myself.is_replica)

    def open(self, node: Node) -> Connection:
        return Connection(self, node)

    def fail_over(self) -> None:
        successor = self.replica
        self.ask(successor, "CLUSTER", "FAILOVER")
        self.run_until(lambda: successor.view.myself.is_primary and self.is_settled(), "the roles change")


class Connection:
    """Returns an error as its text, and CLOSED if the node hangs up instead of replying."""

    def __init__(self, shard: Shard, node: Node, client: Client | None = None) -> None:
        self._shard, self._client = shard, client or shard.connect(node)
        shard.run(20)

    def __call__(self, *command: str | int | bytes) -> Any:
        self.send(*command)
        return self.receive()

    def send(self, *command: str | int | bytes) -> None:
        self._client.send(command)
        self._shard.run(10)

    def receive(self) -> Any:
        client = self._client
        self._shard.run_until(lambda: client.replies or not client.socket.is_open, "a reply", every_ms=1)
        reply = client.replies.pop(0) if client.replies else CLOSED
        return str(reply) if isinstance(reply, hiredis.ReplyError) else reply

    def drain(self) -> list[Any]:
        replies, self._client.replies = self._client.replies, []
        return replies

    def info(self, *command: str) -> dict[str, str]:
        return fields(self(*command))

    @property
    def is_open(self) -> bool:
        return self._client.socket.is_open


def wait_until_all_vote(cluster: Cluster) -> None:
    groups = (frozenset(node.id for node in cluster.nodes),)
    cluster.run_until(lambda: all(node.view.voters.groups == groups for node in cluster.nodes), "all vote")
    cluster.run_until(cluster.is_settled, "the shard is whole")
