"""A source restarts after its grant, and gets a write before it hears of the target's claim."""

from __future__ import annotations

from tests.sim.checkers import Violation
from tests.sim.migration.move import KEY, Move
from tests.sim.nodes.cluster import NODE_TIMEOUT_MS


class UnheardClaim:
    def __init__(self) -> None:
        self.cluster = Move(appendonly=True, cluster_require_full_coverage=False)

    def run(self) -> None:
        """Raises Violation."""
        move = self.cluster
        self._claim_in_isolation()
        move.source.kill()
        move.source.start()
        move.run(3 * NODE_TIMEOUT_MS)
        replies = []
        move.connect(move.source).exchange([("SET", KEY, "new")], replies.extend)
        move.run(100)
        expected = "new" if replies == ["OK"] else "value"
        move.network.heal()
        move.run_until(move.is_settled, "the migration ends")
        if move.ask(move.owner_of(0), "GET", KEY) != expected:
            raise Violation("a write is lost")

    def _claim_in_isolation(self) -> None:
        move = self.cluster
        others = [node.host for node in move.nodes if node is not move.target]

        def isolate(node, step):
            if node.view.myself.slot_bits & 1:
                node.before_step = lambda node, step: None
                move.network.cut([node.host], others)

        move.target.before_step = isolate
        move.start()
        move.run_until(lambda: move.target.view.myself.slot_bits & 1, "the target claims", every_ms=1)
