"""The target's primary fails during the handoff, and stays away while the cluster moves on."""

from __future__ import annotations

import pytest

from shoal.cluster.slots import SLOT_COUNT
from shoal.cluster.state.handoff_records import Stage
from tests.sim.migration.trial import Trial
from tests.sim.nodes.cluster import Cluster, tag_of

KEY = tag_of(0)


class Interrupted:
    """Slots 0 and 1 were moving to a shard with two replicas when its primary went away."""

    def __init__(self, *, own_slots=0, has_claimed=False, is_killed=True, durable=0):
        counts = SLOT_COUNT - own_slots - 2, own_slots, 1, 1
        directives = {"appendonly": True, "cluster_migration_barrier": 9, "cluster_durable_replicas": durable}
        self.cluster = cluster = Cluster(1, (1, 2, 1, 0), counts, **directives)
        source, (self.absent, *self.replicas) = cluster.nodes[0], cluster.shards[1]

        def leave_in_time(node):
            is_accepted = any(record.stage is Stage.ACCEPTED for record in node.view.handoffs.values())
            if is_accepted and node.view.myself.slot_bits & 1 == has_claimed:
                node.after_turn = lambda node: None
                cluster.scheduler.after(0, node.kill if is_killed else self._isolate)

        cluster.ask(source, "SET", KEY, "old")
        self.absent.after_turn = leave_in_time
        self.move_to(self.absent)
        assert self.absent.view.handoffs

    @property
    def others(self):
        return [node for node in self.cluster.nodes if node is not self.absent]

    def _isolate(self):
        self.cluster.network.cut([self.absent.host], [node.host for node in self.others])

    def move_to(self, target):
        (owner,) = [node for node in self.others if node.view.myself.slot_bits & 1]
        if owner is not target:
            self.cluster.ask(owner, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 1, "NODE", target.id)
            self.cluster.run(200)
            self.cluster.run_until(lambda: not any(node.view.handoffs for node in self.others), "it ends")

    def bring_back(self):
        self.cluster.network.heal()
        if not self.absent.is_alive:
            self.absent.start()
        self.cluster.run(4000)


@pytest.mark.parametrize("durable", [0, 1])
def test_one_election_is_enough_for_a_new_shard_with_two_replicas(durable):
    story = Interrupted(durable=durable)
    owner = story.cluster.owner_of(0)
    assert [node.view.myself.shard_primary.id for node in story.replicas] == [owner.id] * 2
    assert sum("election won" in line for line in story.cluster.log) == 1
    assert story.cluster.ask(owner, "GET", KEY) == "old"


@pytest.mark.parametrize("durable", [0, 1])
@pytest.mark.parametrize("is_killed", [True, False])
@pytest.mark.parametrize("shard", [0, 2], ids=["back", "onward"])
@pytest.mark.parametrize(("own_slots", "has_claimed"), [(0, False), (0, True), (5, True)])
def test_it_does_not_take_slots_that_have_moved_again(own_slots, has_claimed, shard, is_killed, durable):
    story = Interrupted(own_slots=own_slots, has_claimed=has_claimed, is_killed=is_killed, durable=durable)
    cluster, owner = story.cluster, story.cluster.shards[shard][0]
    story.move_to(owner)
    cluster.ask(owner, "SET", KEY, "new")
    story.bring_back()
    cluster.run_until(cluster.is_settled, "the record is gone")
    assert cluster.ask(owner, "GET", KEY) == "new"


def test_it_yields_to_a_drained_source_that_has_become_its_successor():
    Trial(3, "broken-nodes-conf", 139, is_durable=True).run()
