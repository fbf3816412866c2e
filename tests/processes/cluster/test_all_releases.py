"""The clusters of all releases are upgraded by a full stop. CI runs this file in its second tier."""

from __future__ import annotations

import pytest

from tests.processes.cluster.upgrading import FILES, check_full_stop, released_cluster
from tests.processes.cluster.write_load import DURABLE
from tests.processes.fleet import has_layout, running_fleet
from tests.processes.nodes import wait_until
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
