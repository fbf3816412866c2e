"""A cluster of simulated nodes.

cluster = Cluster(seed, replicas=(1, 1, 0), appendonly=True)
cluster.ask(cluster.nodes[0], "SET", "key", "value")
cluster.nodes[0].kill()
cluster.run_until(cluster.is_settled, "a replica takes over")
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from functools import cache, partial
from itertools import count
from random import Random
from typing import Any

import hiredis

from shoal.cluster.events import HostnameResolved
from shoal.cluster.slots import SLOT_COUNT, key_slot
from tests.sim.checkers import Violation
from tests.sim.harness.scheduler import Scheduler
from tests.sim.nodes.client import Client, Command
from tests.sim.nodes.network import Network
from tests.sim.nodes.node import PORT, Node
from tests.sim.nodes.process import Process

NODE_TIMEOUT_MS = 1000
PATIENCE_MS = 30_000
LOOKUP_EVERY_MS = 500


@cache
def tag_of(slot: int) -> str:
    """A hash tag for keys in this slot."""
    return next(f"{{{number}}}" for number in count() if key_slot(b"%d" % number) == slot)


class Cluster:
    """One shard for each entry of `replicas`. `shards` has their original members, the primary first.

    `slot_counts` gives each shard a range of that size. By default, the ranges are equal.
    """

    def __init__(
        self,
        seed: int,
        replicas: Sequence[int] = (0, 0, 0),
        slot_counts: Sequence[int] = (),
        **directives: Any,
    ) -> None:
        self.rng, self.scheduler = Random(seed), Scheduler()
        self.scheduler.now = 1_000_000  # to a node, time 0 means never
        self.network = Network(self.scheduler, self.rng)
        self.log: list[str] = []
        self.counts: Counter[str] = Counter()
        self.nodes: list[Node] = []
        self._directives = {"cluster_node_timeout": NODE_TIMEOUT_MS, **directives}
        self.shards = [
            [self.add_node(f"10.0.{shard}.{member}") for member in range(1 + size)]
            for shard, size in enumerate(replicas)
        ]
        self._form(slot_counts or [len(range(at, SLOT_COUNT, len(replicas))) for at in range(len(replicas))])

    def add_node(self, host: str) -> Node:
        self.nodes.append(Node(self.network, self.rng, host, self.log, **self._directives))
        self.nodes[-1].start()
        return self.nodes[-1]

    def _form(self, slot_counts: Sequence[int]) -> None:
        first = 0
        for epoch, node in enumerate(self.nodes, 1):
            self.ask(node, "CLUSTER", "SET-CONFIG-EPOCH", epoch)
        for (primary, *_), size in zip(self.shards, slot_counts, strict=True):
            if size:
                self.ask(primary, "CLUSTER", "ADDSLOTSRANGE", first, first + size - 1)
            first += size
        for at, node in enumerate(self.nodes[1:], 1):
            self.ask_all(node, [("CLUSTER", "MEET", *other.address) for other in self.nodes[:at]])
        ids = {node.id for node in self.nodes}
        self.run_until(lambda: all(node.view.nodes.keys() == ids for node in self.nodes), "the nodes meet")
        for primary, *replicas in self.shards:
            for replica in replicas:
                self.ask(replica, "CLUSTER", "REPLICATE", primary.id)
        self.run_until(self.is_settled, "the cluster forms")

    def resolve(self, node: Node, name: str) -> Sequence[str]:
        return [each.host for each in self.nodes]

    def _look_up(self, node: Node, process: Process) -> None:
        """The work of `HostnameLookups`."""
        driver = process.runtime.cluster_driver
        if not driver.is_quiescent:
            for name in sorted(node.cluster.machine.names_to_resolve(self.scheduler.now)):
                answer = HostnameResolved(
                    name, (name,) if name[0].isdigit() else tuple(self.resolve(node, name))
                )
                process.later(self.network.delay_ms(), partial(driver.cluster_event, answer))
        process.later(LOOKUP_EVERY_MS, partial(self._look_up, node, process))

    def steps(self, first_line: int = 0) -> list[str]:
        """Return the log's lines about the steps that the layout has taken."""
        return [line for line in self.log[first_line:] if "For the layout, " in line]

    # --- running -----------------------------------------------------------------------------------

    def run(self, duration_ms: int) -> None:
        self.scheduler.run_until(self.scheduler.now + duration_ms)

    def run_until(
        self,
        condition: Callable[[], object],
        what: str,
        *,
        every_ms: int = 20,
        patience_ms: int = PATIENCE_MS,
    ) -> None:
        deadline = self.scheduler.now + patience_ms
        while not condition():
            if self.scheduler.now > deadline:
                raise Violation(f"stuck: waited in vain until {what}")
            self.run(every_ms)

    def connect(self, node: Node, port: int = PORT) -> Client:
        return Client(self.network, (node.host, port))

    def ask_all(self, node: Node, commands: Sequence[Command], port: int = PORT) -> list[Any]:
        """Run commands on a new connection and return their replies, including errors."""
        return self.ask_on(self.connect(node, port), commands, str(node))

    def ask_on(self, client: Client, commands: Sequence[Command], peer: str = "a node") -> list[Any]:
        """`ask_all` on a given connection, which is closed afterwards."""
        results: list[list[Any]] = []
        client.exchange(commands, results.append)
        self.run_until(lambda: results, f"{peer} replies to {commands[:1]}", every_ms=1)
        client.socket.close()
        return results[0]

    def ask(self, node: Node, *command: str | int | bytes) -> Any:
        """Run one command. Raises hiredis.ReplyError."""
        (reply,) = self.ask_all(node, [command])
        if isinstance(reply, hiredis.ReplyError):
            raise reply
        return reply

    def forget(self, *nodes: Node) -> None:
        """Send CLUSTER FORGET for these nodes to every living one. Some may not know them."""
        for member in self.alive:
            self.ask_all(member, [("CLUSTER", "FORGET", node.id) for node in nodes])

    # --- looking inside ----------------------------------------------------------------------------

    @property
    def alive(self) -> list[Node]:
        return [node for node in self.nodes if node.is_alive]

    def owner_of(self, slot: int) -> Node:
        (owner,) = [node for node in self.alive if node.view.slot_owner[slot] is node.view.myself]
        return owner

    def is_settled(self) -> bool:
        """Whether the living nodes serve all slots, agree, are in sync and have no migration in progress."""
        alive = {node.id: node for node in self.alive}
        for node in alive.values():
            view, link = node.view, node.server.replication.primary_link
            if not view.state_ok or view.handoffs or node.server.slot_migrations.running:
                return False
            if link is not None and not link.is_connected:
                return False
            for known in view.nodes.values():
                if known.id not in alive:
                    if known.slot_bits:
                        return False
                    continue
                real = alive[known.id].view.myself
                if (
                    known.is_failing
                    or known.slot_bits != real.slot_bits
                    or known.shard_primary.id != real.shard_primary.id
                ):
                    return False
        return True
