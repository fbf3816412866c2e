"""Replica migration with `availability-zone`."""

from __future__ import annotations

import pytest

from shoal.cluster import events as ev
from tests.cluster.world import ClusterWorld


@pytest.mark.slow
@pytest.mark.parametrize(
    ("replica_zones", "orphan_zone", "moves"),
    [
        ("bc", "b", "c"),
        ("cb", "b", "c"),
        ("ab", "c", "a"),
        ("ba", "c", "a"),
        ("ab", "a", "a"),
        ("bb", "b", "b"),
    ],
)
def test_the_replica_that_moves_keeps_both_shards_in_two_zones_if_it_can(replica_zones, orphan_zone, moves):
    """The spare replicas' primary is in zone a."""
    world = ClusterWorld()
    rich, orphan, _, *replicas = world.cluster(3, 2)
    for host, zone in zip([rich, orphan, *replicas[:2]], ["a", orphan_zone, *replica_zones], strict=True):
        host.settings.availability_zone = zone
        world.step(host, ev.SettingsChanged())
    for host in replicas[2:5]:
        world.crash(host)
    world.until(lambda: any(host.follows == orphan.id for host in replicas[:2]))
    world.run(500)
    assert [host.settings.availability_zone for host in replicas[:2] if host.follows == orphan.id] == [moves]
