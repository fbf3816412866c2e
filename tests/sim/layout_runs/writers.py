"""Clients that write to all parts of a fleet, and the check that their writes are still there."""

from __future__ import annotations

from itertools import count
from typing import Any

from shoal.cluster.slots import SLOT_COUNT
from shoal.node.dataset.digest import keyspace_digest
from tests.sim.checkers import Violation
from tests.sim.layout_runs.fleet import Fleet
from tests.sim.nodes.cluster import tag_of
from tests.sim.nodes.node import Node

SLOTS = range(7, SLOT_COUNT, SLOT_COUNT // 8)
WRITE_EVERY_MS = 200


class Writers:
    """Appends unique tokens to one list in each of a few slots. The first token is on all replicas."""

    def __init__(self, fleet: Fleet) -> None:
        self._fleet, self._tokens, self._is_running = fleet, count(), True
        self.acknowledged: set[str] = set()
        for slot in SLOTS:
            owner = fleet.owner_of(slot)
            fleet.ask_all(
                owner, [("RPUSH", _key(slot), "first"), ("WAIT", len(owner.view.myself.replicas), 0)]
            )
            self._write(slot, owner)

    def _write(self, slot: int, node: Node) -> None:
        def done(replies: list[Any]) -> None:
            client.socket.close()
            if replies and isinstance(replies[0], int):
                self.acknowledged.add(token)
                following = node
            else:
                named = [each for each in fleet.nodes if f" {each.host}:" in str(replies[:1])]
                following = fleet.rng.choice(named or fleet.nodes)
            fleet.scheduler.after(WRITE_EVERY_MS, lambda: self._write(slot, following))

        if self._is_running:
            fleet, token, client = self._fleet, str(next(self._tokens)), self._fleet.connect(node)
            client.exchange([("RPUSH", _key(slot), token)], done)

    def check(self, *, is_durable: bool) -> None:
        """Stop, and examine a settled fleet."""
        fleet, self._is_running = self._fleet, False
        fleet.run(WRITE_EVERY_MS)
        lists = [fleet.ask(fleet.owner_of(slot), "LRANGE", _key(slot), 0, -1) for slot in SLOTS]
        if any(tokens[:1] != ["first"] for tokens in lists):
            raise Violation("a key is lost")
        tokens = [token for each in lists for token in each[1:]]
        if len(set(tokens)) < len(tokens):
            raise Violation("writes are duplicated")
        if is_durable and (lost := self.acknowledged.difference(tokens)):
            raise Violation(f"{len(lost)} acknowledged writes are lost")
        by_id = {node.id: node.server.keyspace for node in fleet.alive}
        for node in fleet.alive:
            if keyspace_digest(by_id[node.id]) != keyspace_digest(by_id[node.view.myself.shard_primary.id]):
                raise Violation(f"the replica {node} differs from its primary")
        if sum(len(by_id[node.id]) for node in fleet.alive if node.view.myself.is_primary) != len(SLOTS):
            raise Violation("keys are duplicated")


def _key(slot: int) -> str:
    return f"{tag_of(slot)}list"
