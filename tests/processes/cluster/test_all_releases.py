"""The clusters of all releases are upgraded by a full stop. CI runs this file in its second tier."""

from __future__ import annotations

from functools import partial

import pytest

from tests.processes.cluster.upgrading import (
    FILES,
    asks_for_a_full_stop,
    assert_has_the_data,
    check_full_stop,
    fill,
    released_cluster,
    restart,
)
from tests.processes.cluster.write_load import DURABLE, connect, writing
from tests.processes.fleet import has_layout, running_fleet
from tests.processes.nodes import SHOAL, Node, wait_until
from tests.processes.releases import RELEASES, installed

pytestmark = pytest.mark.processes


@pytest.mark.parametrize("version", RELEASES)
def test_a_cluster_keeps_its_data_in_snapshots_and_in_an_aof(tmp_path, version):
    with installed(version, tmp_path) as released:
        for name, directives in FILES.items():
            with released_cluster(tmp_path / name, released, *directives) as nodes:
                check_full_stop(nodes)


@pytest.mark.parametrize("version", [version for version in RELEASES if version >= "0.3"])
def test_a_durable_cluster_with_a_layout_keeps_its_data_and_its_layout(tmp_path, version):
    with (
        installed(version, tmp_path) as released,
        running_fleet(tmp_path, 3, 1, *DURABLE, command=released) as nodes,
    ):
        wait_until(lambda: has_layout(nodes, 3), "the nodes form a cluster")
        check_full_stop(nodes)
        wait_until(lambda: has_layout(nodes, 3), "the cluster has its layout")
        wait_until(lambda: all(node.cluster_info()["cluster_keepers"] for node in nodes), "fencing starts")


@pytest.mark.parametrize("version", ["0.3", "0.6"])
def test_a_rolling_upgrade_that_ignores_the_nodes_advice_loses_no_write(tmp_path, version):
    directives = (*FILES["aof"], "--cluster-node-timeout", "2000")
    with installed(version, tmp_path) as released, released_cluster(tmp_path, released, *directives) as nodes:
        fill(nodes)
        with writing(nodes) as acknowledged:
            *first, last = [*nodes[3:], *nodes[:3]]
            for node in first:
                restart(node, SHOAL)
                wait_until(partial(asks_for_a_full_stop, node), "it asks for a full stop")
                wait_until(partial(_suspects, last, node), "the old nodes take it for failed")
            restart(last, SHOAL)
            assert_has_the_data(nodes)
        with connect(nodes) as client:
            assert client.mget_nonatomic(acknowledged) == [b"%d" % key for key in acknowledged]


def _suspects(node: Node, other: Node) -> bool:
    lines = node.ask("CLUSTER", "NODES").splitlines()
    return any(f":{other.port}@" in line and "fail" in line for line in lines)
