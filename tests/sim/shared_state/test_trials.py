"""A sample of `python -m tests.sim.shared_state`, and the planted bugs."""

from __future__ import annotations

import pytest

from tests.sim.checkers import Violation
from tests.sim.shared_state import planted_bugs as bugs
from tests.sim.shared_state.trial import LAYOUTS, Trial


@pytest.mark.parametrize("seed", range(len(LAYOUTS)))
def test_all_nodes_end_equal_and_no_deleted_name_comes_back(seed):
    trial = Trial(seed)
    trial.run()
    assert trial.outcomes["acknowledged"]


@pytest.mark.parametrize(
    ("plant", "violation", "first_seed"),
    [
        (bugs.drop_deletion_records, "revived", 0),
        (bugs.serve_before_catching_up, "revived", 0),
        (bugs.change_in_a_minority, "lost|revived", 5),
        (bugs.skip_the_first_round, "lost|revived", 10),
        (bugs.never_save, "lost|revived|stuck", 0),
        (bugs.trust_the_libraries_of_the_dataset, "lost|revived|stuck", 0),
    ],
)
def test_a_planted_bug_is_found(monkeypatch, plant, violation, first_seed):
    """The first seed only shortens the search."""
    plant(monkeypatch)
    with pytest.raises(Violation, match=violation):
        for seed in range(first_seed, 200):
            Trial(seed).run()
