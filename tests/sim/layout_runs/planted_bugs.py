"""Each function breaks one rule in cluster/layout/. The simulation must notice, or it proves nothing."""

from __future__ import annotations

from pytest import MonkeyPatch

from shoal.cluster.layout import calls, founding
from shoal.cluster.layout.inventory import Group
from shoal.cluster.state.founding_plans import NO_PROMISES
from shoal.cluster.state.saved import SavedConfig


def found_by_a_majority(patch: MonkeyPatch) -> None:
    silent = founding._silent

    def unless_most_answer(context, expected):
        has_majority = 2 * len(calls.peers(context)) > len(expected)
        return iter(()) if has_majority else silent(context, expected)

    patch.setattr(founding, "_silent", unless_most_answer)


def forget_promises_at_restart(patch: MonkeyPatch) -> None:
    table = SavedConfig.table()
    patch.setitem(table, "promises", table["promises"]._replace(parse=lambda text: NO_PROMISES))


def ignore_earlier_plans(patch: MonkeyPatch) -> None:
    patch.setattr(founding, "_open_plans", lambda candidates: [])


def forget_before_the_sync(patch: MonkeyPatch) -> None:
    patch.setattr(Group, "copies", property(lambda group: [node for node in group.others if node.stays]))


BUGS = {
    bug.__name__: bug
    for bug in (found_by_a_majority, forget_promises_at_restart, ignore_earlier_plans, forget_before_the_sync)
}
