"""`shoal import` keeps the compaction rules of Redis Stack, whose DUMP payloads lack them."""

import pytest

from tests.cli.conftest import shoal
from tests.peers import STACK74_SERVER, needs
from tests.processes.nodes import running_cluster, running_node

pytestmark = [pytest.mark.processes, needs(STACK74_SERVER)]

RULE = "TS.CREATERULE {a}cpu {a}cpu:max AGGREGATION MAX 10 0"


def test_a_failed_import_leaves_the_rules_and_a_complete_one_creates_them(tmp_path):
    with (
        running_node(tmp_path / "source", command=(str(STACK74_SERVER),)) as source,
        running_cluster(tmp_path / "cluster", 1) as (node,),
    ):
        for command in ("TS.CREATE {a}cpu", "TS.CREATE {a}cpu:max", RULE):
            source.ask(*command.split())
        node.ask("CONFIG", "SET", "maxmemory", 1)
        failed = shoal("import", node.address, "--from", source.address, "--force")
        assert failed.status == 1
        assert "{a}cpu:max" in str(source.ask("TS.INFO", "{a}cpu"))

        node.ask("CONFIG", "SET", "maxmemory", 0)
        done = shoal("import", node.address, "--from", source.address)
        assert (done.status, source.ask("DBSIZE")) == (0, 0)
        for time, value in ((1, 5), (2, 7), (11, 1)):
            node.ask("TS.ADD", "{a}cpu", time, value)
        assert node.ask("TS.RANGE", "{a}cpu:max", "-", "+") == [[0, "7"]]
