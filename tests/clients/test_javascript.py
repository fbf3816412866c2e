"""ioredis and node-redis, against a standalone node and a cluster."""

from __future__ import annotations

import pytest

from tests.clients.javascript import SCRIPTS, passed_scenarios
from tests.processes.nodes import Node

pytestmark = pytest.mark.processes


@pytest.mark.parametrize("script", SCRIPTS)
def test_a_standalone_node(script: str, node: Node) -> None:
    assert len(passed_scenarios(script, "alone", [node], [])) == 7


@pytest.mark.parametrize("script", SCRIPTS)
def test_the_cluster(script: str, cluster: list[Node], primaries: list[Node]) -> None:
    before = sum(node.calls("get") for node in cluster[3:])
    assert len(passed_scenarios(script, "cluster", cluster, primaries)) == 6
    assert sum(node.calls("get") for node in cluster[3:]) > before
