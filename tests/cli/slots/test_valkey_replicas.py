"""The tool on a cluster of Valkey primaries with replicas."""

from __future__ import annotations

import pytest

from tests.cli.conftest import ask, eventually, node_id, nodes_text, shoal
from tests.support.peers import VALKEY9_SERVER, needs

pytestmark = [pytest.mark.processes, needs(VALKEY9_SERVER)]

KEY, SLOT = "b", 3300


@pytest.fixture
def server_program():
    return VALKEY9_SERVER


def test_slots_are_moved_key_by_key_and_repaired(nodes):
    """Such a primary crashes on CLUSTER SETSLOT inside MULTI."""
    addresses = nodes.start(4, "--cluster-replica-no-failover", "yes")
    source, target = addresses[:2]
    assert shoal("create", *addresses, "--replicas", 1, "--yes").status == 0
    eventually(lambda: all(ask(node, "WAIT", 1, 100) for node in (source, target)), "the replicas are online")
    ask(source, "SET", KEY, "value")

    moved = shoal("reshard", source, "--ranges", SLOT, "--to", target, "--key-by-key", "--yes")
    assert moved.status == 0, moved
    ask(source, "CLUSTER SETSLOT", SLOT, "IMPORTING", node_id(target))
    repaired = shoal("fix", source, "--yes", "--force")
    assert repaired.status == 0, repaired
    assert (ask(source, "DBSIZE"), ask(target, "GET", KEY)) == (0, "value")


def test_a_failover_waits_for_a_link_that_a_meet_has_reset(nodes):
    addresses = nodes.start(4, "--cluster-manual-failover-timeout", "30000")
    primary, voter, replica, _ = addresses
    assert shoal("create", *addresses, "--replicas", 1, "--yes").status == 0
    eventually(lambda: ask(replica, "ROLE")[3] == "connected", "the replica is in sync")
    ask(replica, "CLUSTER MEET", *voter.split(":"))
    eventually(lambda: "handshake" not in nodes_text(replica), "the voter has closed the old link")
    done = shoal("failover", primary)
    assert done.status == 0, done
