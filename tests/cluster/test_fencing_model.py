"""The rules of the fencing table keep a confirmed write in the model, and each of them is needed."""

import pytest

from tests.cluster.fencing_model import Budget, explore

pytestmark = pytest.mark.slow
WITH_A_LOSS = Budget(terms=1, markers=2, lost_disks=1, removals=3)


@pytest.mark.parametrize(
    ("members", "spares", "budget"),
    [(2, 1, WITH_A_LOSS), (2, 1, Budget(terms=2, markers=2)), (3, 0, Budget(terms=1, markers=2, removals=1))],
)
def test_no_later_leader_lacks_a_confirmed_write(members, spares, budget):
    story, _ = explore(members, spares, budget)
    assert not story, "; ".join(story)


@pytest.mark.parametrize("rule", ["bar", "greatest term", "agreed term"])
def test_without_this_rule_a_write_is_lost_although_no_disk_fails(rule):
    story, _ = explore(2, 1, Budget(terms=1, markers=2), without=rule)
    assert story


@pytest.mark.parametrize(
    ("rule", "removals"), [("leaving first", 2), ("new quorum", 1), ("recorded members", 1)]
)
def test_without_this_rule_one_lost_disk_loses_a_write(rule, removals):
    story, _ = explore(2, 1, WITH_A_LOSS._replace(removals=removals), without=rule)
    assert story


def test_skipping_the_states_with_a_smaller_budget_misses_no_state(monkeypatch):
    budget = Budget(terms=1, markers=1, lost_disks=1, removals=1)
    with_skipping = explore(2, 1, budget)
    monkeypatch.setattr(Budget, "covers", lambda self, other: False)
    assert explore(2, 1, budget) == with_skipping
