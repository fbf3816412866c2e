"""`shoal import` keeps the compaction rules of Redis Stack, whose DUMP payloads lack them."""

import pytest

from tests.cli.conftest import shoal
from tests.processes.nodes import running_cluster, running_node
from tests.support.peers import STACK74_SERVER, needs

pytestmark = [pytest.mark.processes, needs(STACK74_SERVER)]

RULE = "TS.CREATERULE {a}cpu {a}cpu:max AGGREGATION MAX 10 0"


def test_a_failed_import_leaves_the_rules_and_a_complete_one_creates_them(tmp_path):
    with (
        running_node(tmp_path / "source", command=(str(STACK74_SERVER),)) as source,
        running_cluster(tmp_path / "cluster", 1, 0, "--save", "3600 1") as (node,),
    ):
        for command in ("TS.CREATE {a}cpu", "TS.CREATE {a}cpu:max", RULE):
            source.ask(*command.split())
        node.ask("CONFIG", "SET", "maxmemory", 1)
        failed = shoal("import", node.address, "--from", source.address, "--force")
        assert failed.status == 1
        assert "{a}cpu:max" in str(source.ask("TS.INFO", "{a}cpu"))

        node.ask("CONFIG", "SET", "maxmemory", 0)
        done = shoal("cli", "--cluster", "import", node.address, "--from", source.address)
        assert (done.status, source.ask("DBSIZE")) == (0, 0)
        for time, value in ((1, 5), (2, 7), (11, 1)):
            node.ask("TS.ADD", "{a}cpu", time, value)
        assert node.ask("TS.RANGE", "{a}cpu:max", "-", "+") == [[0, "7"]]


@pytest.mark.parametrize("times", [[2], [2, 11]], ids=["one series changes", "both change"])
def test_series_whose_rule_an_import_has_created_are_updated_and_pruned(tmp_path, times):
    with (
        running_node(tmp_path / "source", command=(str(STACK74_SERVER),)) as source,
        running_node(tmp_path / "target") as target,
    ):

        def copy_and_compare(*options):
            copied = shoal("import", target.address, "--from", source.address, "--prune", *options)
            return copied.status, shoal("compare", source.address, target.address).status

        for command in ("SET other 1", "TS.CREATE {a}cpu", "TS.CREATE {a}cpu:max", RULE):
            source.ask(*command.split())
        assert copy_and_compare() == (0, 0)
        for time in times:
            source.ask("TS.ADD", "{a}cpu", time, 5)
        assert copy_and_compare() == (1, 0)  # the new rule misses the samples of its open bucket
        source.ask("TS.ADD", "{a}cpu", 12, 5)
        assert copy_and_compare("--force") == (0, 0)
        source.ask("DEL", "{a}cpu", "{a}cpu:max")
        assert copy_and_compare() == (0, 0)
