"""A sample of `python -m tests.sim --preset absence`."""

from __future__ import annotations

import pytest

from tests.sim.absences.trial import KEY, OF_SOURCE, Absence
from tests.sim.migration.trial import Trial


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
    assert absence.cluster.owner_of(0) is absence.cluster.shards[0 if next_owner == "peer" else 2][0]


@pytest.mark.parametrize("stage", [*OF_SOURCE, "accepted", "claimed"])
def test_the_new_owner_need_not_be_up(stage):
    Absence(7, stage, replicas=1, is_owner_down=True, bumps=True).run()


@pytest.mark.smoke
def test_the_new_owner_need_not_be_known():
    Absence(161, "claimed", "cut", replicas=1, next_owner="new", bumps=True).run()


def test_two_pings_under_way_do_not_keep_a_dropped_claim_in_doubt():
    Absence(460, "accepted", "cut", is_owner_down=True, bumps=True).run()


def test_the_import_ends_on_a_durable_node_whose_replicas_have_left():
    Absence(34, "claimed", "cut", next_owner="peer", durable=1).run()


def test_a_target_yields_to_a_drained_source_that_has_become_its_successor():
    Trial(3, "broken-nodes-conf", 139, is_durable=True).run()
