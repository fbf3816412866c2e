"""Migrations that end at the same time, so that each sees the epochs of the others."""

from __future__ import annotations

from itertools import permutations

from shoal.cluster.ticks import CRON_MS
from tests.sim.nodes.cluster import Cluster


def test_no_pause_waits_for_a_timer():
    cluster = Cluster(1, (1, 1, 1, 1), appendonly=True)
    primaries = [shard[0] for shard in cluster.shards]
    for offset, (source, target) in enumerate(permutations(primaries, 2)):
        slot = min(source.view.myself.slots()) + offset
        cluster.connect(source).send(("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", target.id))
    cluster.run(1000)
    jobs = [job for node in primaries for job in node.server.slot_migrations.jobs.values()]
    assert [job.state.name for job in jobs] == ["SUCCESS"] * 24
    assert max(job.pause_ms for job in jobs) < CRON_MS
