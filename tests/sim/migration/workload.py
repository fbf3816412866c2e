"""The data of a migration, the clients that change it, and the checks of the result."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import count
from typing import Any

from shoal.node.dataset.digest import keyspace_digest
from tests.sim.checkers import Violation
from tests.sim.nodes.client import Client, Command
from tests.sim.nodes.cluster import Cluster, tag_of
from tests.sim.nodes.node import Node

RETRYABLE = ("MOVED", "CLUSTERDOWN", "TRYAGAIN")
BUSY_MS = 250
"""The clients write without a break for this long, which covers an undisturbed migration."""


def sample_data(tag: str) -> Iterator[Command]:
    yield "SET", f"{tag}string", "value", "EX", 10_000
    yield "HSET", f"{tag}hash", "a", 1, "b", 2
    yield "ZADD", f"{tag}zset", 1.5, "a"
    yield "XADD", f"{tag}stream", "1-1", "a", 1


@dataclass(frozen=True)
class Write:
    token: str
    node: Node
    replicas: int
    """The reply of the WAIT that followed."""


class Workload:
    """Appends unique tokens to one list per slot, so that a lost or repeated write shows."""

    def __init__(self, cluster: Cluster, slots: Sequence[int], *, has_expiry: bool = True) -> None:
        """On a full node, a key with an expiry could be evicted."""
        self._cluster, self._slots = cluster, slots
        self._tokens = count()
        self._clients: dict[tuple[int, Node], Client] = {}
        self._is_running = True
        self.acknowledged: list[Write] = []
        self.errors: set[str] = set()
        owner = cluster.owner_of(slots[0])
        samples = [command for slot in slots for command in sample_data(tag_of(slot))]
        samples = [command for command in samples if has_expiry or "EX" not in command]
        self._keys = [command[1] for command in samples]
        lists = [("RPUSH", f"{tag_of(slot)}list", f"first of {slot}") for slot in slots]
        cluster.ask_all(owner, [*samples, *lists, ("WAIT", len(owner.view.myself.replicas), 0)])
        self._samples = self._read_samples(owner)
        self._busy_until_ms = cluster.scheduler.now + BUSY_MS
        for slot in slots:
            self._write(slot, owner)

    def _read_samples(self, owner: Node) -> list[Any]:
        return self._cluster.ask_all(
            owner, [(name, key) for key in self._keys for name in ("DUMP", "PEXPIRETIME")]
        )

    def _write(self, slot: int, node: Node) -> None:
        def done(replies: list[Any]) -> None:
            following = node
            if replies and isinstance(replies[0], int):
                waited = replies[1] if replies[1:] and isinstance(replies[1], int) else 0
                self.acknowledged.append(Write(token, node, waited))
            else:
                self.errors.update(str(reply).split()[0] for reply in replies[:1])
                named = [each for each in cluster.nodes if f" {each.host}:" in str(replies[:1])]
                following = cluster.rng.choice(named or cluster.nodes)
            is_busy = cluster.scheduler.now < self._busy_until_ms
            if not is_busy and cluster.rng.random() < 0.3:
                following = cluster.rng.choice(cluster.nodes)  # a client with an outdated slot map
            cluster.scheduler.after(1 if is_busy else 150, lambda: self._write(slot, following))

        if self._is_running:
            cluster, token, client = self._cluster, str(next(self._tokens)), self._clients.get((slot, node))
            if client is None or not client.socket.is_open:
                client = self._clients[slot, node] = cluster.connect(node)
            wait = ("WAIT", len(node.view.myself.replicas), 20)
            client.exchange([("RPUSH", f"{tag_of(slot)}list", token), wait], done)

    def stop(self) -> None:
        self._is_running = False
        self._cluster.run(30)

    def check(self, required: Sequence[Write]) -> None:
        """Check a settled cluster: one shard has all keys and the required writes, and no other has a key."""
        cluster = self._cluster
        owner, *others = {cluster.owner_of(slot) for slot in self._slots}
        if others:
            raise Violation("only some of the slots have moved")
        if unexpected := self.errors.difference(RETRYABLE):
            raise Violation(f"clients got {unexpected}")
        if self._read_samples(owner) != self._samples:
            raise Violation("keys are lost or changed")
        lists = cluster.ask_all(owner, [("LRANGE", f"{tag_of(slot)}list", 0, -1) for slot in self._slots])
        tokens = [token for each in lists for token in each]
        if len(set(tokens)) < len(tokens):
            raise Violation("writes are duplicated")
        if lost := [write for write in required if write.token not in tokens]:
            raise Violation(f"writes are lost: {lost}")
        for node in cluster.alive:
            keyspace = node.server.keyspace
            if node.view.myself.shard_primary.id == owner.id:
                if keyspace_digest(keyspace) != keyspace_digest(owner.server.keyspace):
                    raise Violation(f"the replica {node} differs from its primary")
            elif any(map(keyspace.databases[0].count_in_slot, self._slots)):
                raise Violation(f"keys are duplicated on {node}")
            if node.view.importing or node.view.migrating:
                raise Violation(f"slots are open on {node}")
