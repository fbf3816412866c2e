"""A sample of `python -m tests.sim --preset absence`."""

from __future__ import annotations

import pytest

from shoal.cluster.slot_owners import outdated_handoffs
from shoal.cluster.state.shards import own_shard, peer_shard
from shoal.node.server.cluster.migration.slot_migrations import SlotMigrations
from tests.sim.absences.trial import KEY, OF_SOURCE, Absence
from tests.sim.harness.probes import probe
from tests.sim.migration.trial import Trial, record_steps


@pytest.mark.parametrize("durable", [0, 1])
def test_one_election_is_enough_for_a_new_shard_with_two_replicas(durable):
    absence = Absence(durable=durable)
    absence.interrupt()
    cluster = absence.cluster
    owner = cluster.owner_of(0)
    assert [node.view.myself.shard_primary.id for node in cluster.shards[1][1:]] == [owner.id] * 2
    assert sum("election won" in line for line in cluster.log) == 1
    assert cluster.ask(owner, "GET", KEY) == "old"


@pytest.mark.parametrize("durable", [0, 1])
@pytest.mark.parametrize("fault", ["kill", "cut"])
@pytest.mark.parametrize("next_owner", ["peer", "third"])
@pytest.mark.parametrize(("own_slots", "stage"), [(0, "accepted"), (0, "claimed"), (5, "claimed")])
def test_a_target_does_not_take_slots_that_have_moved_again(own_slots, stage, next_owner, fault, durable):
    absence = Absence(1, stage, fault, own_slots, next_owner=next_owner, durable=durable)
    absence.run()
    assert absence.left_at == stage
    assert absence.cluster.owner_of(0) is absence.cluster.shards[0 if next_owner == "peer" else 2][0]


@pytest.mark.parametrize("stage", [*OF_SOURCE, "accepted", "claimed"])
def test_the_new_owner_need_not_be_up(stage):
    own_slots = 5 if stage in ("given", "trimming") else 0  # a drained source skips these stages
    absence = Absence(7, stage, own_slots=own_slots, replicas=1, is_owner_down=True, bumps=True)
    absence.run()
    assert absence.left_at == stage


def test_the_new_owner_need_not_be_up_when_a_drained_source_returns():
    absence = Absence(7, "given", replicas=1, is_owner_down=True, bumps=True)
    absence.run()
    assert absence.left_at == "ended"


@pytest.mark.smoke
def test_the_new_owner_need_not_be_known():
    absence = Absence(161, "claimed", "cut", replicas=1, next_owner="new", bumps=True)
    absence.run()
    assert absence.left_at == "claimed" and not absence.knew_next_owner


def test_the_import_ends_on_a_durable_node_whose_replicas_have_left():
    def ends_while_suspended(seed):
        with probe(SlotMigrations, "_has_lost_slots", SlotMigrations._has_lost_slots) as hits:
            Absence(seed, "claimed", "cut", next_owner="peer", durable=1).run()
        return hits

    assert any(map(ends_while_suspended, range(91, 291)))


def test_a_target_yields_to_a_drained_source_that_has_become_its_successor():
    def is_source_in_own_shard(view, handoff):
        source = peer_shard(view, handoff).acting_primary
        return not handoff.is_export and source is not None and source in own_shard(view)

    def meets_drained_source(step):
        with probe(outdated_handoffs, "source_of", is_source_in_own_shard) as hits:
            Trial(3, "broken-nodes-conf", step, is_durable=True).run()
        return hits

    steps = range(len(record_steps(3, is_durable=True)))
    assert any(map(meets_drained_source, sorted(steps, key=lambda step: abs(step - 139))))
