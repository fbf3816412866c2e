"""A sample of `python -m tests.sim --preset twins`, the twin's rules, and a bug that it must find."""

from __future__ import annotations

import pytest

from tests.bench.schedules.generator import generate
from tests.bench.schedules.schedule import Schedule
from tests.sim.harness.bugs import bugs_of
from tests.sim.harness.runs import is_found
from tests.sim.twins.trial import Twins, simulate


@pytest.mark.parametrize("seed", [2, 7])
def test_shoal_does_no_worse_than_its_twin(seed):
    trial = Twins(generate(seed))
    trial.run()
    assert trial.cluster.counts["downtime in ms of the twin"] > 0


@pytest.mark.parametrize(
    ("text", "lost", "timeline"),
    [
        # An empty primary keeps its role, and wipes its replica.
        pytest.param(
            "no-files, sync delay 0; m1=a1 m2=a2; 1.0 kill m1 for 0.3",
            5,
            ["a1", "down", "a1"],
            marks=pytest.mark.smoke,
        ),
        # A restarted replica is not elected, although it has every write.
        (
            "snapshots, sync delay 0; m1=a1 m2=a2 m3=b1 m4=c1; 1.0 stop m1 for 6.0; 1.5 stop m2 for 0.5",
            0,
            ["a1", "down", "a1"],
        ),
        # A replica that still awaits a full sync takes over, without the writes of its primary's AOF.
        (
            "aof-always, sync delay 5; m1=a1 m2=a2 m3=b1 m4=c1; 1.0 kill m1 for 0.3; 4.5 kill m1 for 6.0",
            4,
            ["a1", "down", "a1", "down", "a2"],
        ),
    ],
)
def test_the_twin_ends_as_redis_does(text, lost, timeline):
    shard = simulate(Schedule.parse(text), 0, [], is_twin=True).shards["a"]
    assert len(shard.lost) == lost
    assert [span.partition("@")[0] for span in shard.timeline.split()] == timeline


@pytest.mark.parametrize("bug", bugs_of("twins"))
def test_a_planted_bug_is_found(bug):
    assert is_found(bug)
