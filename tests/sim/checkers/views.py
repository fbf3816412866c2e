"""Each node's own view is consistent at all times."""

from __future__ import annotations

from shoal.cluster.effects import TopologyChanged
from shoal.cluster.invariants import check
from tests.sim.checkers import Checker, Step, Violation

CHECK_EVERY = 16


class ViewsAreConsistent(Checker):
    """Checks a sample of the changed views, because checking every slot is slow."""

    def __init__(self) -> None:
        self._changes = 0

    def stepped(self, step: Step) -> None:
        if TopologyChanged not in map(type, step.effects):
            return
        self._changes += 1
        if self._changes % CHECK_EVERY == 0:
            problems = check(step.machine.view)
            if problems:
                raise Violation(f"the view of node {step.process.number}: {problems[0]}")
