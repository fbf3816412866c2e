"""Failover after the node timeout and by hand. Its namesake in tests/processes has real processes."""

from __future__ import annotations

import hiredis
import pytest

from tests.sim.nodes.cluster import Cluster, tag_of
from tests.sim.nodes.node import Node

pytestmark = pytest.mark.smoke

KEY = tag_of(0)
NEVER_MS = 3_600_000


class Shard:
    """The first of three shards, each with a replica. Its key has the value "before"."""

    def __init__(self, **directives: object) -> None:
        self.cluster = Cluster(0, (1, 1, 1), cluster_fast_failover="no", **directives)
        self.primary, self.replica = self.cluster.shards[0]
        assert self.cluster.ask_all(self.primary, [("SET", KEY, "before"), ("WAIT", 1, 0)]) == ["OK", 1]

    def value_on(self, node: Node) -> object:
        return self.cluster.ask_all(node, [("READONLY",), ("GET", KEY)])[1]

    def has_logged(self, node: Node, text: str) -> bool:
        return any(text in line for line in self.cluster.log if line.split()[1] == node.host)

    def until_served_by(self, node: Node) -> None:
        self.cluster.run_until(lambda: self.cluster.ask_all(node, [("GET", KEY)]) == ["before"], "it serves")
        assert node.server.is_primary

    def until_copied(self, primary: Node, replica: Node, value: str) -> None:
        self.cluster.run_until(self.cluster.is_settled, "the shard is whole")
        assert self.cluster.ask(replica, "ROLE")[:4] == ["slave", *primary.address, "connected"]
        self.cluster.run_until(lambda: self.value_on(replica) == value, "the replica has the value")
        assert self.value_on(primary) == value


def test_a_restarted_primary_replaces_its_stale_snapshot():
    shard = Shard()
    shard.cluster.ask(shard.primary, "SAVE")
    shard.primary.kill()
    shard.until_served_by(shard.replica)
    shard.cluster.ask(shard.replica, "SET", KEY, "newer")
    shard.primary.start()
    shard.until_copied(shard.replica, shard.primary, "newer")
    assert shard.has_logged(shard.primary, "DB loaded from disk")


def test_a_primary_restarted_at_once_and_empty_refuses_a_full_sync_and_follows_its_replica():
    shard = Shard()
    shard.primary.kill()
    shard.primary.start()
    for command in (("PSYNC", "?", "-1"), ("SYNC",)):
        with pytest.raises(hiredis.ReplyError, match=r"^NOMASTERLINK"):
            shard.cluster.ask(shard.primary, *command)
    assert shard.has_logged(shard.primary, "came back without data")
    shard.until_served_by(shard.replica)
    shard.until_copied(shard.replica, shard.primary, "before")


def test_a_killed_replica_blocks_no_writes_and_catches_up():
    shard = Shard()
    shard.replica.kill()
    assert shard.cluster.ask_all(shard.primary, [("SET", KEY, "alone"), ("WAIT", 1, 100)]) == ["OK", 0]
    shard.replica.start()
    shard.until_copied(shard.primary, shard.replica, "alone")


@pytest.mark.parametrize("option", [(), ("FORCE",), ("TAKEOVER",)], ids=["plain", "force", "takeover"])
def test_manual_failover_replaces_a_running_primary(option):
    shard = Shard()
    assert shard.cluster.ask(shard.replica, "CLUSTER", "FAILOVER", *option) == "OK"
    shard.until_served_by(shard.replica)
    shard.cluster.ask(shard.replica, "SET", KEY, "after")
    shard.until_copied(shard.replica, shard.primary, "after")


@pytest.mark.parametrize("option", ["FORCE", "TAKEOVER"])
def test_manual_failover_replaces_a_dead_primary(option):
    shard = Shard(cluster_node_timeout=NEVER_MS)
    shard.primary.kill()
    assert shard.cluster.ask(shard.replica, "CLUSTER", "FAILOVER", option) == "OK"
    shard.until_served_by(shard.replica)
    shard.cluster.ask(shard.replica, "SET", KEY, "after")
    shard.primary.start()
    shard.until_copied(shard.replica, shard.primary, "after")


def test_a_demoted_primary_can_fail_back_at_once():
    shard = Shard(cluster_node_timeout=NEVER_MS)
    for old, new in ((shard.primary, shard.replica), (shard.replica, shard.primary)):
        assert shard.cluster.ask(new, "CLUSTER", "FAILOVER") == "OK"
        shard.until_served_by(new)
        shard.until_copied(new, old, "before")
        assert len(shard.cluster.ask(new, "CLUSTER", "REPLICAS", new.id)) == 1
