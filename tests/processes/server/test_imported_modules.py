"""Which modules a real node imports, and when."""

from __future__ import annotations

import re
import sys
from pathlib import Path

import hiredis
import pytest

from tests.processes.nodes import Node, running_cluster, running_node, wait_until

pytestmark = pytest.mark.processes

LOGGING_IMPORTS = (sys.executable, "-v", "-P", "-m", "shoal.node.runtime.main")
CLUSTER_MODE = {
    "shoal.cluster.machine",
    "shoal.cluster.state.view",
    "shoal.cluster.bus.messages",
    "shoal.node.runtime.cluster_node",
    "shoal.node.server.cluster.migration",
    "shoal.node.server.cluster.shard_queries",
    "shoal.node.server.cluster.shared_state",
    "shoal.node.server.commands.cluster_mode.cluster",
    "shoal.node.server.durable.durable_mode",
}


def imported(node: Node) -> set[str]:
    return set(re.findall(r"import '([\w.]+)'", node.log))


@pytest.mark.smoke
def test_a_standalone_node_imports_no_cluster_mode_and_lua_only_for_a_script(tmp_path: Path) -> None:
    with running_node(tmp_path, command=LOGGING_IMPORTS) as node:
        for command in ("SET key value", "INFO everything", "COMMAND DOCS", "FUNCTION LIST", "SAVE"):
            node.ask(*command.split())
        for listing in ("FT._DEFINITIONS", "FT._DICTLIST", "FT._DATABASES"):
            assert node.ask(listing) == []
        before = imported(node)
        assert not before & {*CLUSTER_MODE, "shoal.node.server.plain.merges", "lupa", "numpy"}

        assert node.ask("EVAL", "return redis.call('GET', 'key')", 0) == "value"
        assert "lupa" in imported(node)
        assert not (imported(node) - before) & sys.stdlib_module_names, "a node does not hold these"

        with pytest.raises(hiredis.ReplyError, match="cluster support disabled"):
            node.ask("CLUSTER", "SLOTS")  # many clients probe with this
        assert "shoal.cluster.state.context" not in imported(node)


def test_a_failover_imports_nothing(tmp_path: Path) -> None:
    directives = ("--cluster-shared-state", "yes")
    with running_cluster(tmp_path, 1, 1, *directives, command=LOGGING_IMPORTS) as (_, replica):
        before = imported(replica)
        assert before >= CLUSTER_MODE
        replica.ask("CLUSTER", "FAILOVER")
        wait_until(lambda: replica.ask("ROLE")[0] == "master", "the replica takes over")
        assert replica.ask("EVAL", "return 1", 0) == 1
        assert imported(replica) == before
