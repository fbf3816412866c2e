"""When the planner forgets a lost primary without slots, while the cluster shrinks."""

from __future__ import annotations

import pytest

from shoal.cluster.layout.planning import decommission
from shoal.cluster.layout.planning.inventory import NO_STATUS, Group, Inventory, Member
from shoal.cluster.layout.planning.steps import Action, Step
from shoal.cluster.plans import even_ranges
from shoal.cluster.settings import Layout
from shoal.cluster.slot_sets import ranges_to_bits
from shoal.cluster.state.layout_status import NodeStatus

FORGOTTEN = Step(Action.FORGET, other="lost")


def shard(name: str, slots: tuple[int, int], replicas: int) -> Group:
    others = (Member(f"{name}{number}", NodeStatus(name, has_copy=True)) for number in range(replicas))
    return Group(name, ranges_to_bits([slots]), Member(name, NodeStatus()), tuple(others))


@pytest.mark.parametrize(
    ("shard_id", "replicas", "expected"),
    [
        pytest.param("", 0, "lost stays until the shard of a is complete", id="never met, may have led a"),
        pytest.param("", 1, FORGOTTEN, id="never met, each shard has a replica"),
        pytest.param("drained", 0, FORGOTTEN, id="known to be of another shard"),
    ],
)
def test_a_lost_primary_stays_while_it_may_have_the_second_copy_of_a_shard(shard_id, replicas, expected):
    first, second = even_ranges(2)
    staying, draining = shard("a", first, replicas), shard("b", second, 1)
    lost = Group(shard_id, 0, Member("lost", NO_STATUS, is_lost=True))
    inventory = Inventory(Layout(1, 2), (staying, draining, lost))
    assert list(decommission.steps(inventory, [draining])) == [expected]
