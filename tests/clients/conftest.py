"""One node and one cluster per test module, emptied before each test.

Session scope would cost more: seven idle nodes use a tenth of a core, in every worker, until the run ends.
"""

from __future__ import annotations

import gc
from collections.abc import Iterator

import pytest

from tests.processes.nodes import Node, running_cluster, running_node

PRIMARIES = 3


@pytest.fixture(scope="module")
def module_node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    with running_node(tmp_path_factory.mktemp("node")) as node:
        yield node
        assert "Traceback" not in node.log, node.log_tail


@pytest.fixture(scope="module")
def module_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Node]]:
    """Three primaries, then a replica of each."""
    with running_cluster(tmp_path_factory.mktemp("cluster"), PRIMARIES, replicas=1) as nodes:
        yield nodes
        for node in nodes:
            assert "Traceback" not in node.log, node.log_tail


@pytest.fixture
def node(module_node: Node) -> Node:
    module_node.ask("FLUSHALL")
    return module_node


@pytest.fixture
def cluster(module_cluster: list[Node]) -> list[Node]:
    for primary in module_cluster[:PRIMARIES]:
        primary.ask("FLUSHALL")
    return module_cluster


@pytest.fixture
def primaries(cluster: list[Node]) -> list[Node]:
    return cluster[:PRIMARIES]


@pytest.fixture
def collected() -> Iterator[None]:
    """Collect the streams that coredis leaves open, so that their warnings do not fail another test."""
    yield
    gc.collect()
