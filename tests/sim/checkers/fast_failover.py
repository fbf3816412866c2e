"""A fast failover loses no write that the primary's restart would bring back."""

from __future__ import annotations

from tests.sim.checkers import Checker, Step, Violation


class PrimariesWithAnAofAreAwaited(Checker):
    """Reports the takeover itself. It loses writes only if the replica lags, which few seeds arrange."""

    def stepped(self, step: Step) -> None:
        node, former = step.node, step.predecessor
        if former is None or not node.view.myself.slot_count or self.world.options.durable_replicas:
            return
        config, known = former.server.config, node.view.nodes.get(former.id)
        is_early = known is not None and known.failure.is_in_restart_grace and known.fail
        if is_early and config.appendonly and config.cluster_fast_failover != "yes":
            raise Violation(f"{node} has not waited for {former}, which has an AOF")
