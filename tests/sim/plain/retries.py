"""Plain clients as libraries make them: they time out, close the connection, and repeat the call.

Once its entry has seen the close, an attempt must not be sent to a primary, nor wait on one. So a call runs
twice only if an attempt had left for a primary that gave no answer in time.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from functools import partial
from random import Random
from typing import Any

from shoal.node.runtime.network.connection import Connection
from tests.sim.checkers import Violation
from tests.sim.nodes.client import Client
from tests.sim.nodes.cluster import Cluster
from tests.sim.nodes.network import Socket
from tests.sim.nodes.node import PLAIN_PORT, PORT, Node
from tests.sim.plain.actor import Actor, Place, Stage, Steps

TIMEOUT_MS = 300
MAX_ATTEMPTS = 5
_TOKEN = re.compile(rb"<attempt \d+>")


class RetriedCalls:
    def __init__(self, cluster: Cluster, rng: Random) -> None:
        self._cluster, self._network, self._rng = cluster, cluster.network, rng
        self._attempts = self.under_way = 0
        self._abandoned: dict[bytes, Node] = {}
        self._next_listener, self._network.on_send = self._network.on_send, self._check_sent

    def call(self, entries: Sequence[Node], database: int, key: bytes, left: int = MAX_ATTEMPTS) -> None:
        self._attempts, self.under_way = self._attempts + 1, self.under_way + 1
        token, entry = b"<attempt %d>" % self._attempts, self._rng.choice(entries)
        client = Client(self._network, (entry.host, PLAIN_PORT))
        write, delay_ms = ("SET", key, token), self._network.max_delay_ms
        commands = [("SELECT", database), *self._rng.choice([[write], [("MULTI",), write, ("EXEC",)]])]

        def finish(replies: list[Any]) -> None:
            self.under_way -= 1
            client.socket.close()
            if len(replies) == len(commands):
                return
            connection = _connection_of(entry, client.socket.peer)
            has_read = connection is not None and connection.session.forwarding.is_waiting
            if has_read and self._cluster.scheduler.now - connection.session.last_seen_ms >= TIMEOUT_MS:
                self._cluster.scheduler.after(delay_ms + 2, partial(self._abandon, entry, client, token))
            if left > 1:
                self.call(entries, database, key, left - 1)

        client.exchange(commands, finish, TIMEOUT_MS + 4 * delay_ms)

    def _abandon(self, entry: Node, client: Client, token: bytes) -> None:
        if client.socket.peer.is_open or not entry.is_responsive:
            return
        if not any(each.unsent for each in _connections(entry).values() if each.session.upstream is not None):
            self._abandoned[token] = entry
        self._cluster.counts["abandoned calls"] += 1
        for node in self._cluster.alive:
            held = [
                each.blocked.retry or ()
                for each in node.server.sessions.values()
                if each.is_link and each.blocked
            ]
            if any(token in command for command in held) and not node.server.gates.holds_migrate:
                raise Violation(f"abandoned: {node} still holds {token}")

    def _check_sent(self, socket: Socket, item: object) -> None:
        self._next_listener(socket, item)
        if self._abandoned and socket.port == PORT and isinstance(item, bytes):
            for token in self._abandoned.keys() & _TOKEN.findall(item):
                connection = _connection_of(entry := self._abandoned[token], socket)
                if connection is not None and connection.session.upstream is not None:
                    raise Violation(f"abandoned: {entry} has sent {token} after its client hung up")


class Retrier(Actor):
    def __init__(self, stage: Stage, places: Sequence[Place]) -> None:
        super().__init__(stage, places)
        self._calls = RetriedCalls(stage.cluster, stage.rng)

    def work(self) -> Steps:
        for place in self.places:
            self._calls.call(self.stage.cluster.nodes, place.database, place.key("retried"))
        while self._calls.under_way:
            yield 50


def _connections(node: Node) -> dict[int, Connection]:
    return node.process.runtime.reactor.connections if node.is_responsive else {}


def _connection_of(node: Node, socket: Socket) -> Connection | None:
    connection = socket.stream and _connections(node).get(socket.stream.fileno())
    return connection if connection and connection.socket is socket.stream else None
