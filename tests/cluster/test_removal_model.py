"""No history of a slot serves unreadable keys again or destroys their last copy, and each rule is needed."""

import pytest

from shoal.cluster.state.removal import find_removal
from tests.cluster.removal_model import RULES, Model


def test_no_history_has_a_fault():
    states, history = Model().search()
    assert not history
    assert states > 100


@pytest.mark.parametrize("rule", RULES)
def test_each_rule_is_needed(rule):
    assert Model(without=rule).search()[1]


def test_the_keys_of_a_slot_that_was_left_open_must_stay():
    model = Model(find=lambda holdings: find_removal(holdings._replace(left_open=0)))
    assert model.search()[1].endswith("STABLE; keys are removed that a repair needs")


def test_without_the_kept_copy_a_last_copy_is_destroyed():
    model = Model(find=lambda holdings: find_removal(holdings)._replace(to_keep=0))
    assert model.search()[1] == "slot is forced away; delete; a last copy is destroyed"
