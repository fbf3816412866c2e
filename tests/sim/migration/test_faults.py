"""A sample of `python -m tests.sim --preset migration`, and the planted bugs."""

from __future__ import annotations

from functools import cache
from random import Random

import pytest

from shoal.cluster.slot_owners import own_role
from shoal.cluster.state.shards import successor_of
from shoal.node.runtime.disk.aof_appender import LATE_AFTER_SECONDS, AofAppender
from shoal.node.server.cluster.migration.slot_migrations import SlotMigrations
from tests.sim.harness.bugs import bugs_of
from tests.sim.harness.probes import probe
from tests.sim.harness.runs import is_found
from tests.sim.migration.trial import FAULTS, LAYOUTS, SOURCE, TARGET, Trial, find_steps, record_steps

steps_from = cache(find_steps)


@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize("host", [SOURCE, TARGET])
def test_a_fault_right_after_the_grant_loses_nothing(fault, host):
    seed = list(FAULTS).index(fault) % len(LAYOUTS)
    Trial(seed, fault, steps_from(seed, b"GRANTED", host)[2]).run()


@pytest.mark.parametrize("fault", FAULTS)
def test_a_fault_in_durable_mode_loses_no_write(fault):
    seed = list(FAULTS).index(fault)
    step = Random(seed).randrange(len(record_steps(seed, is_durable=True)))
    Trial(seed, fault, step, is_durable=True).run()


def test_a_replaced_target_may_lose_a_write_that_only_some_of_its_replicas_have_confirmed():
    """The drained source's replica joins the target and is elected, while the first one is cut off."""
    trial = Trial(448347, "late-claim", 233)
    trial.run()
    assert any(0 < write.replicas < write.requested_replicas for write in trial.acknowledged)


@pytest.mark.parametrize(("seed", "fault"), [(38, "restart"), (56, "crash"), (74, "crash")])
def test_two_primaries_of_a_new_durable_shard_do_not_follow_each_other(seed, fault):
    def is_outranked_in_first_import(context):
        me = context.myself
        is_importing = me.is_primary and not me.slot_count and context.view.handoffs
        return is_importing and successor_of(context.view, me) is not None

    def has_two_primaries(step):
        with probe(own_role, "follow_successor", is_outranked_in_first_import) as hits:
            Trial(seed, fault, step, is_durable=True).run()
        return hits

    steps = record_steps(seed, is_durable=True)
    of_target = [at for at, (node, _) in enumerate(steps) if node.host == TARGET]
    assert any(map(has_two_primaries, of_target[5:]))  # from its first keys on


def test_the_fsyncs_of_an_idle_target_do_not_hold_back_its_writes():
    def is_first_after_idling(appender, increment):
        is_idle = appender._clock() - appender._synced_at >= LATE_AFTER_SECONDS
        return is_idle and any(not job.is_export for job in appender.server.slot_migrations.running)

    with probe(AofAppender, "sync_in_background", is_first_after_idling) as hits:
        Trial(5, "power-cut", 26).run()
    assert hits


def test_an_import_that_is_cancelled_before_the_source_hears_of_it_can_be_repeated():
    def is_cancelled_early(seed):
        steps = record_steps(seed)
        trial = Trial(seed, "cancel", next(at for at, (node, _) in enumerate(steps) if node.host == TARGET))

        def is_unknown_to_source(migrations, *arguments, **options):
            is_target = migrations is trial.target[0].server.slot_migrations
            return is_target and not trial.source[0].server.slot_migrations.jobs

        with probe(SlotMigrations, "cancel", is_unknown_to_source) as hits:
            trial.run()
        return hits

    assert any(map(is_cancelled_early, range(11, 51)))


def test_a_seed_determines_the_run():
    first, second = Trial(0, "crash", 40), Trial(0, "crash", 40)
    first.run()
    second.run()
    assert first.cluster.log == second.cluster.log


@pytest.mark.parametrize("bug", bugs_of("migration"))
def test_a_planted_bug_is_found(bug):
    assert is_found(bug)
