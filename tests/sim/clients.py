"""Cluster clients that run the workload of `shoal torture` in pipelined bursts, and record its history.

They reach every node that has power, so they keep writing to a primary that its peers have replaced.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from itertools import islice
from random import Random
from typing import TYPE_CHECKING, Any

import hiredis

from shoal.cli.errors import ReplyError
from shoal.cli.torture.history import History, Operation, Outcome
from shoal.cli.torture.workload import Request, Workload, spread_tags
from shoal.cluster.slots import key_slot
from tests.sim.checkers import Violation
from tests.sim.nodes.client import Client, Command
from tests.sim.nodes.node import Node

if TYPE_CHECKING:
    from tests.sim.world import World

TAGS = spread_tags(12)
BUSY_SLOTS = [key_slot(tag) for tag in TAGS]
TAG_OF = dict(zip(BUSY_SLOTS, TAGS, strict=True))
CLIENTS = 2
BURST_SIZE, DURABLE_BURST_SIZE = 18, 40
MAX_REDIRECTS = 2
WAIT_SHARE = 0.15
FILLER_WRITES = 4


class Clients:
    def __init__(self, world: World, rng: Random) -> None:
        self._world, self._rng = world, rng
        self._burst_size = DURABLE_BURST_SIZE if world.options.durable_replicas else BURST_SIZE
        self.history = History()
        self._workload = Workload(rng, TAGS, read_share=0.12, transaction_share=0.1, writes_per_pair=24)
        self._slot_maps: list[dict[int, Node]] = []
        self._idle: defaultdict[Node, list[Client]] = defaultdict(list)
        self._busy: dict[Client, None] = {}

    def begin(self) -> None:
        world = self._world
        self._slot_maps = [{slot: world.owner_of(slot) for slot in BUSY_SLOTS} for _ in range(CLIENTS)]
        self.burst()
        world.repeat(self._rng, world.options.fault_every_ms, self.burst)

    def burst(self) -> None:
        """Let one client send a pipeline to each shard."""
        if self._world.has_faults:
            requests = [self._workload.next_request() for _ in range(self._burst_size)]
            client = self._rng.randrange(CLIENTS)
            self._send_all(
                client, [(each, self._slot_maps[client][each.slot], False) for each in requests], 0
            )

    def bursts(self, count: int) -> None:
        """Keep the shards busy for a few round trips."""
        for at in range(count):
            self._world.scheduler.after(at * 2 * self._world.network.delay_ms(), self.burst)

    def finish(self) -> dict[bytes, list[bytes]]:
        """Require every busy slot to accept a write, and return the final lists."""
        world, first = self._world, len(self.history.operations)
        world.run_until(lambda: not self._busy, "the clients get their last replies")
        owners = {slot: world.owner_of(slot) for slot in BUSY_SLOTS}
        requests = [Request(True, (b"{%s}last" % tag,), slot) for slot, tag in TAG_OF.items()]
        requests += [Request(False, (key,), key_slot(key)) for key in self.history.used_keys()]
        requests += [Request(False, each.keys, each.slot) for each in requests[: len(TAGS)]]
        self._send_all(0, [(each, owners[each.slot], False) for each in requests], 0)
        world.run_until(lambda: not self._busy, "the final reads end")
        last = self.history.operations[first:]
        for operation in last:
            if operation.outcome is not Outcome.ACKNOWLEDGED:
                raise Violation(f"the healed cluster does not serve: {operation}")
        return {each.request.keys[0]: each.lists[0] for each in last if each.lists}

    def disconnect(self) -> None:
        """Close the idle connections, some of which may lead to a process that has lost power."""
        for connections in self._idle.values():
            while connections:
                connections.pop().socket.close()

    @property
    def are_waiting(self) -> bool:
        return bool(self._busy)

    def _send_all(self, client: int, routed: Iterable[tuple[Request, Node, bool]], redirects: int) -> None:
        pipelines: defaultdict[tuple[Node, bool], list[Request]] = defaultdict(list)
        for request, node, is_asking in routed:
            pipelines[node, is_asking].append(request)
        for (node, is_asking), requests in pipelines.items():
            self._send(client, node, requests, is_asking, redirects)

    def _send(
        self, client: int, node: Node, requests: list[Request], is_asking: bool, redirects: int
    ) -> None:
        world, connection = self._world, self._connect(node)
        operations = [self.history.invoke(each, client, node.host, self._now) for each in requests]
        parts = [[(b"ASKING",)] * is_asking + operation.commands() for operation in operations]
        commands = [command for part in parts for command in part]
        waits = world.has_faults and self._rng.random() < WAIT_SHARE
        if waits:
            commands.append(("WAIT", self._rng.randint(1, 2), 4 * world.options.max_delay_ms))
        elif world.has_faults:
            commands.append(self._other_command(TAG_OF[requests[0].slot]))
        if world.has_faults and world.full_nodes is not None:
            commands += world.full_nodes.writes(TAG_OF[each.slot] for each in requests[:FILLER_WRITES])

        def finish(replies: list[Any]) -> None:
            del self._busy[connection]
            left = iter(replies)
            for operation, part in zip(operations, parts, strict=True):
                if len(own := list(islice(left, len(part)))) == len(part):
                    self.history.complete(operation, own[is_asking:], self._now)
            if waits and isinstance(replicas := next(left, None), int):
                world.writes.check_wait(node, operations, replicas)
            if world.has_faults:
                self._idle[node].append(connection)
                self._follow_redirects(client, operations, redirects)

        self._busy[connection] = None
        connection.exchange(commands, finish, timeout_ms=2 * world.options.node_timeout_ms)

    def _follow_redirects(self, client: int, operations: list[Operation], redirects: int) -> None:
        """After any other failure, the client may ask another node the next time."""
        slot_map, routed, fallback = self._slot_maps[client], [], self._rng.choice(self._world.nodes)
        for operation in operations:
            request = operation.request
            if operation.error.startswith(("MOVED", "ASK")):
                code, _, address = operation.error.split()
                node = self._world.by_host.get(address.partition(":")[0], fallback)
                routed.append((request, node, code == "ASK"))
                if code == "MOVED":
                    slot_map[request.slot] = node
            elif operation.completed is None or operation.error.startswith("CLUSTERDOWN"):
                slot_map[request.slot] = fallback
        if redirects < MAX_REDIRECTS:
            self._send_all(client, routed, redirects + 1)

    def _connect(self, node: Node) -> Client:
        while self._idle[node]:
            if (connection := self._idle[node].pop()).socket.is_open:
                return connection
        return Client(self._world.network, node.address, reader=hiredis.Reader(replyError=ReplyError))

    def _other_command(self, tag: bytes) -> Command:
        """A write to another type. It has no history, but files and replicas must carry it."""
        number = self._rng.randrange(20)
        name, *arguments = self._rng.choice(
            [
                (b"SET", number, "PX", self._world.options.node_timeout_ms),
                (b"INCRBY", number),
                (b"HINCRBY", number, 1),
                (b"SADD", number),
                (b"ZINCRBY", 1, number),
                (b"XADD", "MAXLEN", 3, "*", "number", number),
            ]
        )
        return name, b"{%s}%s" % (tag, name), *arguments

    @property
    def _now(self) -> float:
        return self._world.scheduler.now / 1000
