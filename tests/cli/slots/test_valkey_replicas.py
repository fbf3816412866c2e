"""A Valkey primary with a replica crashes on CLUSTER SETSLOT inside MULTI, so the tool must not send that."""

from __future__ import annotations

import pytest

from tests.cli.conftest import ask, eventually, node_id, shoal
from tests.peers import VALKEY9_SERVER, needs

pytestmark = [pytest.mark.processes, needs(VALKEY9_SERVER)]

KEY, SLOT = "b", 3300


@pytest.fixture
def server_program():
    return VALKEY9_SERVER


def test_slots_are_moved_key_by_key_and_repaired(nodes):
    addresses = nodes.start(4, "--cluster-replica-no-failover", "yes")
    source, target = addresses[:2]
    assert shoal("create", *addresses, "--replicas", 1, "--yes").status == 0
    eventually(lambda: all(ask(node, "WAIT", 1, 100) for node in (source, target)), "the replicas are online")
    ask(source, "SET", KEY, "value")

    moved = shoal("reshard", source, "--ranges", SLOT, "--to", target, "--key-by-key", "--yes")
    assert moved.status == 0, moved
    ask(source, "CLUSTER SETSLOT", SLOT, "IMPORTING", node_id(target))
    repaired = shoal("fix", source, "--yes")
    assert repaired.status == 0, repaired
    assert (ask(source, "DBSIZE"), ask(target, "GET", KEY)) == (0, "value")
