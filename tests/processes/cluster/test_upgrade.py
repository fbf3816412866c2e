"""A self-managing durable cluster of Shoal 0.3, which has no cluster record, is upgraded node by node."""

from __future__ import annotations

from collections.abc import Sequence

import pytest

from shoal.cluster.slots import key_slot
from tests.processes.cluster.test_upkeep import DURABLE, connect, writing
from tests.processes.fleet import has_layout, running_fleet
from tests.processes.nodes import SHOAL, Node, wait_until
from tests.processes.releases import unpack_server

pytestmark = pytest.mark.processes


def keepers(nodes: Sequence[Node]) -> set[str]:
    return {node.cluster_info().get("cluster_keepers", "") for node in nodes}


def primaries_keep_the_record(nodes: Sequence[Node]) -> bool:
    primaries = {shard[2][2] for shard in nodes[0].ask("CLUSTER", "SLOTS")}
    return keepers(nodes) == {",".join(sorted(primaries))}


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
    released = unpack_server("8cb61e9f", tmp_path)
    with running_fleet(tmp_path, 3, 1, *DURABLE, spares=1, command=released) as nodes:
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
