"""Clusters of earlier releases are upgraded node by node. Shoal 0.3 has no fencing table, but 0.4 has."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from shoal.cluster.slots import key_slot
from shoal.cluster.state.fencing_table import FencingTable, parse_fencing_table
from shoal.cluster.voters.compaction import MAX_MIGRATIONS
from tests.processes.cluster.write_load import DURABLE, connect, writing
from tests.processes.fleet import has_layout, is_formed, migrate_slots, owner_of, running_fleet
from tests.processes.launcher import forking_release
from tests.processes.nodes import SHOAL, Node, form_cluster, wait_until
from tests.processes.releases import unpack_server

pytestmark = pytest.mark.processes


@contextmanager
def installed(commit: str, home: Path) -> Iterator[tuple[str, ...]]:
    """Yield the command of a release. It is compiled and imported once, for all its nodes."""
    command = unpack_server(commit, home)
    with forking_release(command):
        yield command


@pytest.fixture(scope="module")
def released(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[str, ...]]:
    """The command of 0.4."""
    with installed("81a858dc", tmp_path_factory.mktemp("release")) as command:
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


def restart(node: Node, command: tuple[str, ...]) -> None:
    assert node.stop() == 0
    node.command = command
    node.start()


def test_an_upgrade_loses_no_write_and_then_a_spare_replaces_a_lost_node(tmp_path):
    with (
        installed("8cb61e9f", tmp_path) as released,
        running_fleet(tmp_path, 3, 1, *DURABLE, spares=1, command=released) as nodes,
    ):
        assert "cluster_keepers" not in nodes[0].cluster_info()
        wait_until(lambda: has_layout(nodes, 3), "the nodes form a cluster")
        with writing(nodes) as acknowledged:
            for node in nodes:
                wait_for_writes(nodes, acknowledged)
                assert keepers(nodes) == {""}
                restart(node, SHOAL)
            wait_until(lambda: primaries_keep_the_record(nodes), "the record starts")

            wait_for_writes(nodes, acknowledged)
            assert b" clusterRecord " in (nodes[0].directory / "nodes.conf").read_bytes()
            restart(nodes[0], released)
            wait_until(lambda: keepers(nodes) == {""}, "a rollback ends the record")
            wait_for_writes(nodes, acknowledged)
            restart(nodes[0], SHOAL)
            wait_until(lambda: primaries_keep_the_record(nodes), "the record starts again")

            wait_for_writes(nodes, acknowledged)
            for node in nodes:
                node.ask("CONFIG", "SET", "cluster-node-timeout", 3000)
            port = nodes[0].ask("CLUSTER", "SLOTS")[0][2][1]
            *others, lost = sorted(nodes, key=lambda node: node.port == port)
            lost.kill()
            wait_for_writes(others, acknowledged)
        wait_until(lambda: primaries_keep_the_record(others), "the successor is a keeper")
        with connect(others) as client:
            assert client.mget_nonatomic(acknowledged) == [b"%d" % key for key in acknowledged]


def test_the_record_of_0_4_stays_in_force_through_an_upgrade_with_migrations(tmp_path, released):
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
                count = 5 if all(each.command == SHOAL for each in nodes) else 3
                wait_until(lambda count=count: count_voters(nodes) == {count}, f"{count} nodes vote")
                migrate_slots(nodes, 5400, 5460, owner_of(0 if number % 2 else 8000, nodes, node))
        with connect(nodes) as client:
            assert client.mget_nonatomic(acknowledged) == [b"%d" % key for key in acknowledged]


def test_a_cluster_of_0_4_without_a_layout_or_files_keeps_its_keys_by_the_steps_of_the_manual(
    tmp_path, released
):
    directives = ("--cluster-enabled", "yes", "--save", "", "--repl-diskless-sync-delay", "0")
    nodes = [Node(tmp_path / str(number), directives=directives, command=released) for number in range(4)]
    values = {number: b"%d" % number for number in range(100)}

    def upgrade(node: Node) -> None:
        wait_until(lambda: node.info()["role"] == "slave" and is_formed(nodes), "it is a replica")
        restart(node, SHOAL)
        wait_until(lambda: is_formed(nodes), "it has synced")

    with ExitStack() as stack:
        for node in nodes:
            stack.callback(node.kill)
            node.start()
        form_cluster(nodes, 2)
        with connect(nodes) as client:
            client.mset_nonatomic(values)
        for replica in nodes[2:]:
            upgrade(replica)
        for primary, replica in zip(nodes[:2], nodes[2:], strict=True):
            replica.ask("CLUSTER", "FAILOVER")
            upgrade(primary)
        with connect(nodes) as client:
            assert client.mget_nonatomic(list(values)) == list(values.values())


@pytest.mark.parametrize(("version", "commit"), [("0.5.0", "048b64a0"), ("0.6.0", "4bc8a32d")])
def test_a_default_cluster_is_upgraded_under_writes_without_a_forced_command(tmp_path, version, commit):
    directives = ("--cluster-enabled", "yes", "--save", "3600 1", "--repl-diskless-sync-delay", "0")
    nodes = [Node(tmp_path / str(number), directives=directives) for number in range(6)]

    def upgrade(node: Node) -> None:
        wait_until(lambda: node.info()["role"] == "slave" and is_formed(nodes), "it is a replica")
        restart(node, SHOAL)
        wait_until(lambda: is_formed(nodes), "it has synced")
        count = len(acknowledged)
        wait_until(lambda: len(acknowledged) > count + 20, "the writes go on")

    with installed(commit, tmp_path) as released, ExitStack() as stack:
        for node in nodes:
            node.command = released
            stack.callback(node.kill)
            node.start()
        assert {node.info()["shoal_version"] for node in nodes} == {version}
        form_cluster(nodes, 3)
        with writing(nodes) as acknowledged:
            for replica in nodes[3:]:
                upgrade(replica)
            for primary, replica in zip(nodes[:3], nodes[3:], strict=True):
                replica.ask("CLUSTER", "FAILOVER")
                upgrade(primary)
        with connect(nodes) as client:
            assert client.mget_nonatomic(acknowledged) == [b"%d" % key for key in acknowledged]


def test_the_record_is_compacted_after_an_upgrade_from_0_4_which_still_reads_it(tmp_path, released):
    def record_of(node: Node) -> FencingTable:
        words = (node.directory / "nodes.conf").read_text().split()
        return parse_fencing_table(words[words.index("clusterRecord") + 1])

    def switch(node: Node, command: tuple[str, ...]) -> None:
        restart(node, command)
        wait_until(lambda: is_formed(nodes) and primaries_keep_the_record(nodes), "the node is back")

    with running_fleet(tmp_path, 3, 0) as nodes:
        wait_until(lambda: has_layout(nodes, 3), "the nodes form a cluster")
        source, target = (owner_of(slot, nodes, nodes[0]) for slot in (0, 8000))
        switch(target, released)
        for slot in range(MAX_MIGRATIONS + 1):
            migrate_slots(nodes, slot, slot, target)
        assert len(record_of(target).migrations) > MAX_MIGRATIONS

        switch(target, SHOAL)
        wait_until(lambda: all(record_of(node).floor_epoch for node in nodes), "the record is compacted")

        switch(target, released)
        migrate_slots(nodes, 0, 0, source)
        migrate_slots(nodes, 0, 0, target)
        wait_until(lambda: record_of(target) == record_of(source), "the copies are equal")
        assert record_of(target).floor_epoch
