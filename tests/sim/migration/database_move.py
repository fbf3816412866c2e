"""A migration of the home slot of a whole database."""

from __future__ import annotations

from shoal.cluster.slots import home_slot
from tests.sim.migration.move import Move
from tests.sim.nodes.cluster import tag_of
from tests.sim.nodes.links import WHOLE, Link
from tests.sim.nodes.node import Node

MOVING, STAYING = 2, 4
HOME = home_slot(MOVING)
IN_HOME = f"{tag_of(HOME)}key"
"""A key that hashes to the slot that moves."""


class DatabaseMove(Move):
    """The home slot of one of the source's two databases moves."""

    def __init__(self, replicas=(0, 0, 0), **directives) -> None:
        super().__init__(replicas, **WHOLE | directives)
        self.ask(self.source, "FLUSHALL")
        self.moving, self.staying = self.link(self.source), self.link(self.source, STAYING)
        self.moving.ask("MSET", "a", "moves", "b", "moves")
        self.staying.ask("SET", IN_HOME, "stays")

    def link(self, node: Node, database: int = MOVING) -> Link:
        return Link(self, node, database)

    def start(self, *options) -> None:
        self.ask(self.source, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", HOME, HOME, "NODE", self.target.id)

    def listed(self, node: Node) -> list[str]:
        return [line.split(",")[0] for line in self.ask(node, "INFO", "keyspace").split()[2:]]

    def restart(self, node: Node, **directives) -> None:
        node.kill()
        node._directives |= directives
        node.start()
        self.run_until(self.is_settled, "the node is back")

    def assert_stayed(self, reason: str) -> None:
        assert reason in self.finish()["message"]
        assert self.moving.ask("MGET", "a", "b") == ["moves", "moves"]
        assert not len(self.target.server.keyspace)
