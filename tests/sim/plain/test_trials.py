"""A sample of `python -m tests.sim.plain`, and the planted bugs."""

from __future__ import annotations

import pytest

from tests.sim.checkers import Violation
from tests.sim.migration.planted_bugs import leave_a_database_behind
from tests.sim.plain import planted_bugs as bugs
from tests.sim.plain.trial import EPISODES, Trial


@pytest.mark.parametrize(("seed", "focus"), list(enumerate([*EPISODES, "", "", ""])))
def test_plain_clients_notice_only_what_their_episode_allows(seed, focus):
    trial = Trial(seed, focus)
    trial.run()
    assert trial.stage.counts["jobs"] and trial.stage.counts["confirmed writes"]


@pytest.mark.parametrize(
    ("plant", "focus", "violation"),
    [
        (bugs.resend_after_a_broken_link, "connections", "duplicated|reordered|conflict|lost: the jobs"),
        (bugs.leave_out_the_fence, "key-by-key", "reordered"),
        (bugs.wait_across_a_failover, "lost-writes", "overstated"),
        (leave_a_database_behind, "migration", "lost|mismatch|missed|conflict"),
        (bugs.watch_on_any_link, "failover", "conflict"),
        (bugs.keep_subscribers, "lost-writes", "gap"),
        (bugs.close_links_in_order, "connections", "lost: the jobs"),
        (bugs.take_input_on_a_link_as_a_receipt, "connections", "lost: the jobs"),
    ],
)
def test_a_planted_bug_is_found(monkeypatch, plant, focus, violation):
    """The focus only shortens the search."""
    plant(monkeypatch)
    with pytest.raises(Violation, match=f"^({violation})"):
        for seed in range(200):
            Trial(seed, focus).run()
