"""The progress of moves, as a second terminal reads it."""

from __future__ import annotations

from dataclasses import replace

import pytest

from shoal.cli.errors import ReplyError
from shoal.cli.topology.migrations import Migration
from shoal.cli.topology.move_progress import Progress, RunningPlan, parse_plans

MB = 1 << 20


@pytest.mark.parametrize("seconds_left", [None, 0, 7])
def test_a_plan_is_read_back_from_its_channel(seconds_left):
    plan = RunningPlan(3, 10, Progress(MB, 4 * MB, seconds_left), 1000)
    assert parse_plans([b"__shoal__:plan:other", plan.channel.encode(), 5]) == [plan]


def test_a_node_that_refuses_pubsub_lists_no_plan():
    assert parse_plans(ReplyError("NOPERM")) == []


@pytest.mark.parametrize(
    ("changes", "text"),
    [
        ({}, "1.0 MB of 4.0 MB (25%), about 30 s left"),
        ({"copied_keys": 100}, "1.0 MB of 8.0 MB (12%), about 70 s left"),
        ({"copied_keys": 1, "seconds": 60}, "1.0 MB of 8.0 MB (12%), about 7 min left"),
        ({"copied_keys": 0, "copied_bytes": 0}, "0 B of 8.0 MB (0%)"),
        ({"state": "replicating", "buffered_bytes": MB}, "1.0 MB of 2.0 MB (50%)"),
        ({"total_bytes": 0}, "None"),
    ],
)
def test_the_rest_of_a_migration_is_estimated_from_its_keys_and_its_memory(changes, text):
    migration = Migration("name", 1, "a", "b", "snapshotting", "", 25, MB, None, 100, 8 * MB, seconds=10)
    assert str(replace(migration, **changes).progress) == text
