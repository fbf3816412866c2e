"""The commands that move slots measure the cluster, respect its memory, and say what keeps it uneven."""

from __future__ import annotations

import pytest
import trio

from shoal.cli.errors import CliError, MoveCancelledError
from shoal.cli.migration.plan_runner import PlanRunner
from shoal.cli.planning import stages
from shoal.cli.topology import key_counts as measuring
from shoal.cli.topology.info_fields import parse_info
from shoal.cli.topology.move_progress import CANCEL_CHANNEL, LIST_PLANS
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


def cluster_for_two_stages() -> Cluster:
    cluster = Cluster(0, (0, 0))
    full = cluster.nodes[0]
    cluster.ask_all(full, [("SET", f"{tag_of(key % 2)}{key}", "x" * 20_000) for key in range(20)])
    fill(cluster, range(9000, 13_000, 1000), 60_000)
    leave_room(cluster, full, 1000)
    return cluster


def test_a_full_shard_takes_its_share_once_it_has_given_away_a_large_slot():
    cluster = cluster_for_two_stages()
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


@pytest.mark.parametrize(("stage", "keys"), [(1, [10, 14]), (2, [12, 12])])
def test_a_cancellation_after_the_last_slot_of_a_stage_ends_the_command(stage, keys, monkeypatch):
    cluster = cluster_for_two_stages()
    move_stage = stages.move_stage
    reports = []

    async def move_and_cancel(tool, *arguments, force):
        reports.append(await move_stage(tool, *arguments, force=force))
        if len(reports) == stage:
            await trio.sleep(0.6)
            link = tool.connection(tool.view.nodes[0].id)
            assert await link.call(*LIST_PLANS)
            await link.call("PUBLISH", CANCEL_CHANNEL, "")
        return reports[-1]

    monkeypatch.setattr(stages, "move_stage", move_and_cancel)
    with pytest.raises(MoveCancelledError):
        run_tool(cluster, "rebalance", "--by", "keys")
    cluster.run(1000)
    assert key_counts(cluster) == keys


@pytest.mark.parametrize("few_keys", [0, 1000])
def test_large_keys_count_once_on_a_server_without_the_sizes_of_slots(few_keys, monkeypatch):
    async def unknown(*arguments):
        return None

    monkeypatch.setattr(measuring, "read_slot_statistic", unknown)
    monkeypatch.setattr(measuring, "_FEW_KEYS", few_keys)
    cluster = Cluster(0, (0, 0))
    sizes = {f"{tag_of(n // 30)}{n}": 200_000 if n % 31 == 0 else 1 for n in range(120)}
    cluster.ask_all(cluster.nodes[0], [("SET", key, "x" * size) for key, size in sizes.items()])
    report = run_tool(cluster, "rebalance", "--by", "bytes", "--dry-run")[1]
    assert sum(shard["before"]["bytes"] for shard in report["shards"]) == pytest.approx(800_000, rel=0.05)


def test_a_move_that_fails_still_reports_its_evictions(monkeypatch):
    cluster = Cluster(0, (0, 0))
    target = cluster.nodes[1]
    fill(cluster, [9000], 500_000)
    losses = []

    async def evict_and_fail(runner, moves, announcement):
        link = runner._cluster.connection(target.id)
        await link.call("CONFIG", "SET", "maxmemory", 200_000, "maxmemory-policy", "allkeys-lru")
        await trio.sleep(0.2)
        raise CliError("out of memory")

    monkeypatch.setattr(PlanRunner, "execute", evict_and_fail)
    monkeypatch.setattr("shoal.cli.console.output.Printer.loss", lambda _, text, **__: losses.append(text))
    with pytest.raises(CliError, match="out of memory"):
        run_tool(cluster, "reshard", "--to", target.id, "--ranges", "0", "--yes")
    assert len(losses) == 1 and "evicted 1 key" in losses[0]
