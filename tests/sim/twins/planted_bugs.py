"""A bug that makes no single moment wrong, and shows only in what the whole schedule costs."""

from __future__ import annotations

from pytest import MonkeyPatch

from shoal.cluster.failover import fast_failover
from tests.bench.schedules.generator import generate
from tests.sim.harness.bugs import bug
from tests.sim.twins.trial import Twins


def _trial(seed: int) -> Twins:
    return Twins(generate(seed))


@bug("outage: ", trial=_trial, first_seed=232)
def fail_over_at_once_after_a_clean_stop(patch: MonkeyPatch) -> None:
    def may_skip_timeout(context, node):
        return context.settings.fast_failover != "no" and (node.is_replica or not context.settings.has_aof)

    patch.setattr(fast_failover, "_may_skip_timeout", may_skip_timeout)
