"""Rare but correct runs that a checker could take for a violation."""

from __future__ import annotations

from dataclasses import replace

from tests.sim.checkers.reported_losses import LossesAreReported
from tests.sim.checkers.shared_names import SharedNames
from tests.sim.harness.probes import probe
from tests.sim.harness.runs import Settings
from tests.sim.harness.world import World


def simulate_until(hits, options, *, first_seed=0, **changes):
    """Run seeds with only the given faults and operations, until a probe has been hit."""
    options = replace(options, story="", lasting_fault="", leaves_nodes_down=False, **changes)
    for seed in range(first_seed, first_seed + 40):
        World(seed, options).simulate()
        if hits:
            return
    raise AssertionError("no seed has reached the race")


def test_a_former_spare_may_discard_the_old_files_of_another_shard():
    def has_dropped_another_shard(checker, node, source):
        lineage = checker.world.lineages.of(source)
        return any(appends and former != lineage for former, appends in checker._dropped.get(node, ()))

    options = Settings().options(541631908)
    with probe(LossesAreReported, "replacing_dataset", has_dropped_another_shard) as hits:
        simulate_until(
            hits, options, first_seed=3, faults=("old_files",), operations=("retire", "change_layout")
        )


def test_a_shared_change_counts_although_its_node_leaves_before_the_reply():
    def has_left_before_reply(checker, node):
        is_owing = any(receiver is node and change.has_begun for receiver, _, change in checker._unanswered)
        return is_owing and len(node.view.nodes) == 1

    options = Settings(features=("all",)).options(1730311)
    options = replace(options, changes_per_burst=5, duration_ms=5000, operation_every_ms=1000)
    with probe(SharedNames, "turned", has_left_before_reply) as hits:
        simulate_until(hits, options, faults=("slow_network",), operations=("retire",))


def test_an_edit_that_arrives_after_a_soft_reset_stays_local():
    def has_edit_missed_reset(checker, node):
        return any(
            name is checker._edited and change.has_missed_reset for _, name, change in checker._unanswered
        )

    options = Settings().options(1780012)
    options = replace(options, changes_per_burst=5, duration_ms=5000, operation_every_ms=500)
    with probe(SharedNames, "turned", has_edit_missed_reset) as hits:
        simulate_until(hits, options, first_seed=1, faults=("late_packets",), operations=("reset_replica",))
