"""Rare but correct runs that a checker could take for a violation."""

from __future__ import annotations

import os
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

from shoal.cluster.state.handoff_state import Stage
from tests.sim.checkers.availability import Copies
from tests.sim.checkers.datasets import appends_of
from tests.sim.checkers.reported_losses import LossesAreReported
from tests.sim.checkers.shared_names import SharedNames
from tests.sim.checkers.unserved_keys import UnservedKeys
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


def replay(seed, checker, method, condition):
    """Run a seed with the hash order of `python -m tests.sim`. It must pass, and hit the probe."""
    names = f"{seed}, {checker.__name__}, {method!r}, {condition.__name__}"
    code = f"from tests.sim.self_tests.test_false_alarms import *; simulate_with_probe({names})"
    environment = os.environ | {"PYTHONHASHSEED": "0"}
    subprocess.run([sys.executable, "-c", code], cwd=Path(__file__).parents[3], env=environment, check=True)


def simulate_with_probe(seed, checker, method, condition):
    with probe(checker, method, condition) as hits:
        World(seed, replace(Settings().options(seed), duration_ms=10_000)).simulate()
    assert hits, "the seed no longer reaches the race"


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


def test_a_replica_that_takes_over_without_the_end_of_an_import_only_keeps_its_keys():
    def has_missed_the_end(checker, replica, primary):
        arriving = [each for each in replica.view.handoffs.values() if each.stage is Stage.ARRIVING]
        return any(each.slots & primary.view.myself.slot_bits for each in arriving)

    seed = 1287720993
    world = World(seed, Settings().options(seed))
    with probe(UnservedKeys, "taking_over", has_missed_the_end) as hits:
        world.simulate()
    assert hits
    assert world.counts["displaced values kept"]


def gets_its_writes_back(checker, node, source):
    sync = checker._syncs.get(node)
    return sync and (sync.appends - appends_of(node)) & checker._still_to_come(node, source)


def test_a_replica_that_joins_an_earlier_save_discards_nothing():
    replay(43100420, LossesAreReported, "synced", gets_its_writes_back)


def has_only_missed_the_record(copies, node, primary, since_ms):
    return node in copies._missed_record - copies._crashed - copies._outlived and not primary.is_alive


def test_a_late_replica_may_wait_for_an_aof_if_the_last_record_arrives_after_the_crash():
    replay(43100224, Copies, "may_wait_like_redis", has_only_missed_the_record)
