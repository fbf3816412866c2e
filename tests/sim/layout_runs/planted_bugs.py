"""Each function breaks one rule in cluster/layout/. The simulation must notice, or it proves nothing."""

from __future__ import annotations

from itertools import count

from pytest import MonkeyPatch

from shoal.cluster.durable import takeover_quorum
from shoal.cluster.layout import bootstrap, detach, discovery
from shoal.cluster.layout.planning.inventory import Group
from shoal.cluster.settings import Layout
from shoal.cluster.state.bootstrap_plans import NO_PROMISES
from shoal.cluster.state.saved import SavedConfig
from tests.sim.harness.bugs import bug
from tests.sim.layout_runs.trial import Trial


@bug(
    "two clusters", trial=lambda seed: next(each for each in map(Trial, count(20 * seed)) if each.scales_out)
)
def bootstrap_by_a_majority(patch: MonkeyPatch) -> None:
    genuine = bootstrap._unreachable_addresses

    def unless_most_answer(context, expected):
        has_majority = 2 * len(discovery.peers(context)) > len(expected)
        return iter(()) if has_majority else genuine(context, expected)

    patch.setattr(bootstrap, "_unreachable_addresses", unless_most_answer)


def forget_promises_at_restart(patch: MonkeyPatch) -> None:
    table = SavedConfig.table()
    patch.setitem(table, "promises", table["promises"]._replace(parse=lambda text: NO_PROMISES))


def ignore_earlier_plans(patch: MonkeyPatch) -> None:
    patch.setattr(bootstrap, "_open_plans", lambda candidates: [])


@bug(
    "before another node had its data",
    feature="layout",
    fault="absence",
    repl_diskless_sync_delay=2,
    repl_diskless_sync=True,
)
def forget_before_the_sync(patch: MonkeyPatch) -> None:
    patch.setattr(
        Group, "staying_in_sync", property(lambda group: [node for node in group.others if node.is_active])
    )


@bug(
    "too few copies",
    feature="layout durable",
    story="slow_replica",
    cluster_layout=Layout(1, 2),
    first_seed=7,
)
def delete_a_copy_before_leaving(patch: MonkeyPatch) -> None:
    patch.setattr(detach, "is_detached", lambda *arguments: True)


@bug("too few copies|lost:", feature="layout durable", story="old_nodes_first", cluster_layout=Layout(3, 1))
def fence_no_node(patch: MonkeyPatch) -> None:
    patch.setattr(takeover_quorum, "_is_fenced", lambda context, state: False)
    patch.setattr(takeover_quorum, "doubts_files", lambda context, state: False)
