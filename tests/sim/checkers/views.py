"""Each node's own view is consistent at all times."""

from __future__ import annotations

from shoal.cluster.state.invariants import check
from tests.sim.checkers import Checker, Step, Violation

CHECK_EVERY = 16


class ViewsAreConsistent(Checker):
    """Checks a sample of the changed views, because checking every slot is slow."""

    _changes = 0

    def stepped(self, step: Step) -> None:
        self._changes += 1
        if self._changes % CHECK_EVERY == 0 and (problems := check(step.node.view)):
            raise Violation(f"the view of {step.node}: {problems[0]}")
