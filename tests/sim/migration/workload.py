"""The data of a migration, the clients that change it, and the checks of the result."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import count
from typing import Any, NamedTuple

from shoal.cluster.slots import SLOT_COUNT, home_slot
from shoal.node.dataset.digest import keyspace_digest
from tests.sim.checkers import Violation
from tests.sim.nodes.client import Client, Command
from tests.sim.nodes.cluster import Cluster, tag_of
from tests.sim.nodes.links import Link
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
    requested_replicas: int
    """The argument of that WAIT. It grows when the nodes of a drained source join the target."""


class Place(NamedTuple):
    """Where one client writes. Its keys hash to `slot`."""

    database: int
    slot: int

    @property
    def routing_slot(self) -> int:
        return home_slot(self.database) if self.database else self.slot

    @property
    def list_key(self) -> str:
        return f"{tag_of(self.slot)}list"


class Workload:
    """Appends unique tokens to one list per place, so that a lost or repeated write shows.

    Each whole database has keys in a slot that moves and in one that does not.
    """

    def __init__(
        self,
        cluster: Cluster,
        slots: Sequence[int],
        databases: Sequence[int] = (),
        *,
        has_expiry: bool = True,
    ) -> None:
        """On a full node, a key with an expiry could be evicted."""
        self._cluster, self._slots, self._has_expiry = cluster, slots, has_expiry
        self._places = [Place(0, slot) for slot in slots]
        self._places += [Place(number, slot) for number in databases for slot in (slots[-1], SLOT_COUNT - 1)]
        self._tokens = count()
        self._clients: dict[tuple[Place, Node], Client] = {}
        self._is_running = True
        self.acknowledged: list[Write] = []
        self.errors: set[str] = set()
        for place in self._places:
            wait = "WAIT", len(cluster.owner_of(place.routing_slot).view.myself.replicas), 0
            self._ask(place, [*self._sample_data(place), ("RPUSH", place.list_key, str(place)), wait])
        self._samples = self._read_samples()
        self._busy_until_ms = cluster.scheduler.now + BUSY_MS
        for place in self._places:
            self._write(place, cluster.owner_of(place.routing_slot))

    def _connect(self, place: Place, node: Node) -> Client:
        return Link(self._cluster, node, place.database) if place.database else self._cluster.connect(node)

    def _ask(self, place: Place, commands: Sequence[Command]) -> list[Any]:
        client = self._connect(place, self._cluster.owner_of(place.routing_slot))
        return self._cluster.ask_on(client, commands)

    def _sample_data(self, place: Place) -> list[Command]:
        return [each for each in sample_data(tag_of(place.slot)) if self._has_expiry or "EX" not in each]

    def _read_samples(self) -> list[Any]:
        names = "DUMP", "PEXPIRETIME"
        return [
            self._ask(place, [(name, each[1]) for each in self._sample_data(place) for name in names])
            for place in self._places
        ]

    def _write(self, place: Place, node: Node) -> None:
        def done(replies: list[Any]) -> None:
            following = node
            if replies and isinstance(replies[0], int):
                waited = replies[1] if replies[1:] and isinstance(replies[1], int) else 0
                self.acknowledged.append(Write(token, node, waited, requested))
            else:
                self.errors.update(str(reply).split()[0] for reply in replies[:1])
                named = [each for each in cluster.nodes if f" {each.host}:" in str(replies[:1])]
                following = cluster.rng.choice(named or cluster.nodes)
            is_busy = cluster.scheduler.now < self._busy_until_ms
            if not is_busy and cluster.rng.random() < 0.3:
                following = cluster.rng.choice(cluster.nodes)  # a client with an outdated slot map
            cluster.scheduler.after(1 if is_busy else 150, lambda: self._write(place, following))

        if self._is_running:
            cluster, token, client = self._cluster, str(next(self._tokens)), self._clients.get((place, node))
            if client is None or not client.socket.is_open:
                client = self._clients[place, node] = self._connect(place, node)
            requested = len(node.view.myself.replicas)
            wait = ("WAIT", requested, 20)
            client.exchange([("RPUSH", place.list_key, token), wait], done)

    def stop(self) -> None:
        self._is_running = False
        self._cluster.run(30)

    def check(self, required: Sequence[Write]) -> None:
        """Check a settled cluster: one shard has all keys and the required writes, and no other has a key."""
        cluster = self._cluster
        if len({cluster.owner_of(slot) for slot in self._slots}) > 1:
            raise Violation("only some of the slots have moved")
        if unexpected := self.errors.difference(RETRYABLE):
            raise Violation(f"clients got {unexpected}")
        if self._read_samples() != self._samples:
            raise Violation("keys are lost or changed")
        lists = [self._ask(place, [("LRANGE", place.list_key, 0, -1)])[0] for place in self._places]
        tokens = [token for each in lists for token in each]
        if len(set(tokens)) < len(tokens):
            raise Violation("writes are duplicated")
        if lost := [write for write in required if write.token not in tokens]:
            raise Violation(f"writes are lost: {lost}")
        for node in cluster.alive:
            for place in self._places:
                self._check_copy(node, place)
            if node.view.importing or node.view.migrating:
                raise Violation(f"slots are open on {node}")

    def _check_copy(self, node: Node, place: Place) -> None:
        keyspace, owner = node.server.keyspace, self._cluster.owner_of(place.routing_slot)
        if node.view.myself.shard_primary.id != owner.id:
            if keyspace.databases[place.database].count_in_slot(place.slot):
                raise Violation(f"keys are duplicated on {node}")
        elif node is not owner and keyspace_digest(keyspace) != keyspace_digest(owner.server.keyspace):
            raise Violation(f"the replica {node} differs from its primary")


def stream_with_large_groups(key: str) -> list[Command]:
    """Return the commands for a stream whose pending entries include trimmed, deleted and claimed ones."""
    return [
        *(("XADD", key, f"1-{number}", "job", number) for number in range(1, 5001)),
        ("XGROUP", "CREATE", key, "group", 0),
        ("XGROUP", "CREATE", key, "late", "1-4900"),
        ("XGROUP", "CREATECONSUMER", key, "group", "idle"),
        *(("XREADGROUP", "GROUP", "group", read % 3, "COUNT", 70, "STREAMS", key, ">") for read in range(70)),
        ("XREADGROUP", "GROUP", "late", "reader", "STREAMS", key, ">"),
        ("XCLAIM", key, "group", "rescuer", 0, "1-5", "1-2000", "TIME", 1234, "RETRYCOUNT", 7),
        ("XTRIM", key, "MINID", "1-250"),
        ("XDEL", key, "1-2000", "1-5000"),
    ]
