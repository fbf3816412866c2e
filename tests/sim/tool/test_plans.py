"""The commands that move slots measure the cluster, respect its memory, and say what keeps it uneven."""

from __future__ import annotations

import pytest

from shoal.cli.errors import CliError
from shoal.cli.topology.info_fields import parse_info
from shoal.cluster.slots import key_slot
from tests.sim.nodes.cluster import Cluster, tag_of
from tests.sim.nodes.node import Node
from tests.sim.nodes.tool import run_tool


def fill(cluster: Cluster, slots: range | list[int], size: int) -> None:
    for slot in slots:
        cluster.ask(cluster.owner_of(slot), "SET", tag_of(slot), "x" * size)


def leave_room(cluster: Cluster, node: Node, room: int) -> None:
    used = int(parse_info(cluster.ask(node, "INFO", "memory"))["used_memory"])
    limit = (used + room) * 10 // 9
    cluster.ask(node, "CONFIG", "SET", "maxmemory", limit, "maxmemory-policy", "allkeys-lru")


def key_counts(cluster: Cluster) -> list[int]:
    return [cluster.ask(node, "DBSIZE") for node in cluster.nodes]


def test_a_drain_goes_by_bytes_where_memory_is_limited():
    cluster = Cluster(0, cluster_allow_replica_migration=False)
    fill(cluster, [0], 500_000)
    fill(cluster, range(11_000, 16_000, 500), 30_000)
    removal = ("del-node", cluster.nodes[2].id, "--yes")
    assert run_tool(cluster, *removal, "--dry-run")[1]["by"] == "slots"
    for node, room in zip(cluster.nodes, (50_000, 550_000), strict=False):
        leave_room(cluster, node, room)
    status, report = run_tool(cluster, *removal)
    assert (status, report["by"], key_counts(cluster)) == (0, "bytes", [1, 10, 0])
    assert [shard["after"]["bytes"] // 100_000 for shard in report["shards"]] == [5, 3, 0]


def test_a_rebalance_stops_at_a_memory_limit_unless_it_is_forced():
    cluster = Cluster(0, (0, 0))
    first, second = cluster.nodes
    fill(cluster, range(0, 8192, 200), 20_000)
    leave_room(cluster, second, 110_000)
    command = ("rebalance", "--by", "keys")
    status, report = run_tool(cluster, *command)
    assert (status, report["obstacles"], key_counts(cluster)) == (0, [{"full": second.id}], [36, 5])
    with pytest.raises(CliError, match="has no room"):
        run_tool(cluster, *command)
    forced = run_tool(cluster, *command, "--force", "--dry-run")[1]
    assert forced["accepted_losses"] and forced["shards"][0]["after"]["keys"] in (20, 21)
    assert forced["shards"][0]["id"] == first.id


def test_a_full_shard_takes_its_share_once_it_has_given_away_a_large_slot():
    cluster = Cluster(0, (0, 0))
    full = cluster.nodes[0]
    cluster.ask_all(full, [("SET", f"{tag_of(key % 2)}{key}", "x" * 20_000) for key in range(20)])
    fill(cluster, range(9000, 13_000, 1000), 60_000)
    leave_room(cluster, full, 1000)
    status, report = run_tool(cluster, "rebalance", "--by", "keys")
    assert (status, report["moved_keys"], key_counts(cluster)) == (0, 12, [12, 12])
    assert run_tool(cluster, "rebalance", "--by", "keys")[1]["moves"] == []


@pytest.mark.parametrize(
    ("by", "sizes", "named"),
    [("keys", [1] * 9, {"hash_tag": "user"}), ("bytes", [1, 9000, 1], {"key": "{user}1"})],
)
def test_an_uneven_cluster_is_explained_by_its_slot_and_key(by, sizes, named):
    cluster = Cluster(0)
    slot = key_slot(b"user")
    writes = [("SET", f"{{user}}{number}", "x" * size) for number, size in enumerate(sizes)]
    cluster.ask_all(cluster.owner_of(slot), writes)
    status, report = run_tool(cluster, "rebalance", "--by", by)
    assert (status, report["moves"]) == (0, [])
    assert report["obstacles"] == [{"slot": slot, "percent": 100, **named}]


def test_load_needs_statistics_and_traffic():
    cluster = Cluster(0, (0, 0))
    fill(cluster, [0], 1)  # its time was spent before the sample
    with pytest.raises(CliError, match="no key was used"):
        run_tool(cluster, "rebalance", "--by", "load")
    cluster.ask(cluster.nodes[1], "CONFIG", "SET", "cluster-slot-stats-enabled", "no")
    with pytest.raises(CliError, match="does not report the CPU time"):
        run_tool(cluster, "rebalance", "--by", "load")


def test_reshard_moves_the_slots_of_keys():
    cluster = Cluster(0)
    keys = ("--with-key", "greeting", "--with-key", "{greeting}:2", "--with-key", tag_of(6000))
    status, report = run_tool(cluster, "reshard", *keys, "--to", cluster.nodes[0].id, "--yes")
    assert (status, report["moved_slots"]) == (0, 2)
    assert cluster.owner_of(12714) is cluster.owner_of(6000) is cluster.nodes[0]
