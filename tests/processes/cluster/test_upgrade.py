"""The previous release is upgraded node by node, and older ones by a full stop."""

from __future__ import annotations

import signal
from collections.abc import Iterator, Sequence

import pytest

from shoal import __version__
from shoal.cli.local.state import require_state
from shoal.cluster.slots import key_slot
from tests.processes.cluster.upgrading import (
    FILES,
    assert_has_the_data,
    check_full_stop,
    check_upgrade_of_one_replica,
    fill,
    released_cluster,
    restart,
)
from tests.processes.cluster.write_load import DURABLE, connect, writing
from tests.processes.fleet import has_layout, migrate_slots, owner_of, running_fleet
from tests.processes.launcher import TOOL, run
from tests.processes.nodes import SHOAL, Node, wait_until
from tests.processes.releases import PREVIOUS, installed
from tests.support.ports import free_ports

pytestmark = pytest.mark.processes


@pytest.fixture(scope="module")
def released(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[str, ...]]:
    """The command of the previous release."""
    with installed(PREVIOUS, tmp_path_factory.mktemp("release")) as command:
        yield command


def keepers(nodes: Sequence[Node]) -> set[str]:
    return {node.cluster_info().get("cluster_keepers", "") for node in nodes}


def primaries_keep_the_record(nodes: Sequence[Node]) -> bool:
    primaries = {shard[2][2] for shard in nodes[0].ask("CLUSTER", "SLOTS")}
    named, *differing = keepers(nodes)
    return not differing and primaries <= set(named.split(","))


def count_voters(nodes: Sequence[Node]) -> set[int]:
    return {len(node.cluster_info()["cluster_voters"].split(",")) for node in nodes}


def wait_for_writes(nodes: Sequence[Node], acknowledged: list[int]) -> None:
    def all_shards_write() -> bool:
        slots = [key_slot(b"%d" % key) for key in acknowledged[count:]]
        return all(any(first <= slot <= last for slot in slots) for first, last, *_ in shards)

    wait_until(lambda: has_layout(nodes, 3), "the cluster has its layout")
    count, shards = len(acknowledged), nodes[0].ask("CLUSTER", "SLOTS")
    wait_until(all_shards_write, "all shards take writes")


def test_the_fencing_table_stays_in_force_through_an_upgrade_with_migrations(tmp_path, released):
    with running_fleet(tmp_path, 3, 1, *DURABLE, command=released) as nodes:
        wait_until(lambda: has_layout(nodes, 3), "the nodes form a cluster")
        # Shard by shard, so that slots move between the releases in both directions.
        by_port = {node.port: node for node in nodes}
        shards = sorted(nodes[0].ask("CLUSTER", "SLOTS"))
        order = [by_port[member[1]] for shard in shards for member in reversed(shard[2:])]
        steps = [(node, SHOAL) for node in order]
        steps.append((order[0], released))  # a rollback reads the new files
        with writing(nodes) as acknowledged:
            for number, (node, command) in enumerate(steps):
                restart(node, command)
                wait_for_writes(nodes, acknowledged)
                wait_until(lambda: primaries_keep_the_record(nodes), "the record is in force")
                wait_until(lambda: count_voters(nodes) == {5}, "five nodes vote")
                migrate_slots(nodes, 5400, 5460, owner_of(0 if number % 2 else 8000, nodes, node))
        with connect(nodes) as client:
            assert client.mget_nonatomic(acknowledged) == [b"%d" % key for key in acknowledged]


def test_the_first_release_keeps_its_data_through_a_full_stop(tmp_path):
    with (
        installed("0.1-first", tmp_path) as old,
        released_cluster(tmp_path, old, *FILES["snapshot"]) as nodes,
    ):
        check_full_stop(nodes)


def test_a_node_asks_for_a_full_stop_if_the_others_are_too_old_and_no_write_is_lost(tmp_path):
    with installed("0.6", tmp_path) as old, released_cluster(tmp_path, old, *FILES["aof"]) as nodes:
        check_upgrade_of_one_replica(nodes)
        check_full_stop(nodes)


def test_one_command_upgrades_a_cluster_of_shoal_up_under_writes(tmp_path, released):
    def roles() -> list[str]:
        return [node.info()["role"] for node in nodes]

    nodes = [Node(tmp_path, port) for port in free_ports(6)]
    folder = tmp_path / "cluster"
    released_tool = (*released[: -len(SHOAL)], *TOOL)
    try:
        up = run([*released_tool, "up", "--detach", "--dir", str(folder), "--port", str(nodes[0].port)])
        assert up.returncode == 0, up.stderr
        assert {node.info()["shoal_version"] for node in nodes} == {f"{PREVIOUS}.0"}
        fill(nodes)
        before = roles()
        with writing(nodes) as acknowledged:
            upgrade = run([*TOOL, "restart", "--all", "--dir", str(folder)])
            assert upgrade.returncode == 0, upgrade.stdout + upgrade.stderr
        assert {node.info()["shoal_version"] for node in nodes} == {__version__}
        assert roles() == before and len(acknowledged) > 20
        assert_has_the_data(nodes)
        with connect(nodes) as client:
            assert client.mget_nonatomic(acknowledged) == [b"%d" % key for key in acknowledged]
    finally:
        for process in require_state(folder).processes:
            process.signal(signal.SIGKILL)
