"""Each function breaks one rule of the founding. The simulation must notice, or it proves nothing."""

from __future__ import annotations

from pytest import MonkeyPatch

from shoal.cluster.layout import calls, founding
from shoal.cluster.nodes_conf import config_file
from shoal.cluster.state.founding_plans import NO_PROMISES


def found_by_a_majority(patch: MonkeyPatch) -> None:
    silent = founding._silent

    def unless_most_answer(context, expected):
        has_majority = 2 * len(calls.peers(context)) > len(expected)
        return iter(()) if has_majority else silent(context, expected)

    patch.setattr(founding, "_silent", unless_most_answer)


def forget_promises_at_restart(patch: MonkeyPatch) -> None:
    patch.setattr(config_file, "parse_promises", lambda text: NO_PROMISES)


def ignore_earlier_plans(patch: MonkeyPatch) -> None:
    patch.setattr(founding, "_open_plans", lambda roll: [])


BUGS = {bug.__name__: bug for bug in (found_by_a_majority, forget_promises_at_restart, ignore_earlier_plans)}
