"""Failover after the node timeout and by hand, with real processes and files."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from itertools import count

import hiredis
import pytest

from shoal.node.resp.writer import encode_command
from tests.processes.cluster_load import Connection
from tests.processes.nodes import HOST, PATIENT_MS, Node, quick_failovers, running_cluster, wait_until

pytestmark = pytest.mark.processes


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Node]]:
    """Three primaries and a replica of each, in whatever roles the tests before left them."""
    directory = tmp_path_factory.mktemp("cluster")
    options = ("--cluster-node-timeout", str(PATIENT_MS), "--cluster-fast-failover", "no")
    with running_cluster(directory, 3, 1, *options) as nodes:
        yield nodes


@dataclass
class Shard:
    """A primary, its replica and a key in one of their slots."""

    primary: Node
    replica: Node
    key: str
    cluster: list[Node]

    def write(self, value: str) -> None:
        """Set the key on the primary and wait until the replica has it."""
        self.primary.ask("SET", self.key, value)
        wait_until(partial(has_value, self.replica, self.key, value), "the replica has the write")


turns = count()


@pytest.fixture
def shard(nodes: list[Node]) -> Shard:
    """The next shard of a healthy cluster. Voters refuse two quick failovers of the same shard."""
    for node in nodes:
        wait_until(partial(is_healthy, node), f"node {node.port} is healthy")
    index = next(turns) % 3
    primary, replica = sorted((nodes[index], nodes[index + 3]), key=role)
    return Shard(primary, replica, next(f"k{n}" for n in range(1000) if accepts(primary, f"k{n}", "")), nodes)


def role(node: Node) -> str:
    return str(node.ask("ROLE")[0])


def is_healthy(node: Node) -> bool:
    """Whether the node serves, suspects no node and, as a replica, is linked to its primary."""
    info = node.cluster_info()
    linked = node.info("replication").get("master_link_status", "up") == "up"
    calm = info["cluster_slots_pfail"] == info["cluster_slots_fail"] == "0"
    return info["cluster_state"] == "ok" and calm and linked


def accepts(node: Node, key: str, value: str) -> bool:
    """Try a SET and return whether the node accepted it."""
    try:
        return bool(node.ask("SET", key, value) == "OK")
    except hiredis.ReplyError as error:
        assert str(error).split()[0] in {"MOVED", "CLUSTERDOWN"}, error
        return False


def has_value(node: Node, key: str, value: str) -> bool:
    """Whether a primary or replica has this value."""
    with closing(Connection((HOST, node.port))) as connection:
        connection.send(encode_command((b"READONLY",)) + encode_command((b"GET", key.encode())))
        connection.receive()
        return bool(connection.receive() == value.encode())


def follows(node: Node, primary: Node) -> bool:
    return bool(node.ask("ROLE")[:4] == ["slave", HOST, primary.port, "connected"])


def await_takeover(shard: Shard, value: str) -> None:
    """Wait until the replica accepts writes."""
    with quick_failovers(shard.cluster):
        wait_until(partial(accepts, shard.replica, shard.key, value), "the replica takes over")
    assert role(shard.replica) == "master"


def test_a_killed_primary_is_replaced_and_comes_back_as_a_replica(shard: Shard) -> None:
    shard.write("before")
    shard.primary.kill()
    wait_until(partial(has_value, shard.replica, shard.key, "before"), "the replica still has the data")
    await_takeover(shard, "after")
    shard.primary.start()
    wait_until(partial(follows, shard.primary, shard.replica), "the old primary follows the new one")
    wait_until(partial(has_value, shard.primary, shard.key, "after"), "it has what was written meanwhile")


def test_a_restarted_primary_replaces_its_stale_snapshot(shard: Shard) -> None:
    shard.write("saved")
    shard.primary.ask("SAVE")
    shard.primary.kill()
    await_takeover(shard, "newer")
    shard.primary.start()
    assert "DB loaded from disk" in shard.primary.log_tail
    wait_until(partial(has_value, shard.primary, shard.key, "newer"), "the old value is gone")
    wait_until(partial(has_value, shard.replica, shard.key, "newer"), "the new one is kept")


def test_a_primary_restarted_at_once_and_empty_does_not_wipe_its_replica(shard: Shard) -> None:
    shard.write("kept")
    (shard.primary.directory / "dump.rdb").unlink(missing_ok=True)
    shard.primary.kill()
    shard.primary.start()
    wait_until(lambda: "came back without data" in shard.primary.log_tail, "it says that it is empty")
    with quick_failovers(shard.cluster):
        wait_until(lambda: role(shard.replica) == "master", "the replica takes over")
    wait_until(partial(follows, shard.primary, shard.replica), "the empty primary follows it")
    for node in (shard.primary, shard.replica):
        wait_until(partial(has_value, node, shard.key, "kept"), f"node {node.port} shows the data")


def test_an_empty_primary_refuses_a_full_sync(shard: Shard) -> None:
    shard.write("kept")
    (shard.primary.directory / "dump.rdb").unlink(missing_ok=True)
    shard.primary.kill()
    shard.primary.start()
    for command in (("PSYNC", "?", "-1"), ("SYNC",)):
        with pytest.raises(hiredis.ReplyError, match=r"^NOMASTERLINK"):
            shard.primary.ask(*command)
    await_takeover(shard, "after")
    wait_until(partial(follows, shard.primary, shard.replica), "the empty primary follows it")


def test_a_killed_replica_blocks_no_writes_and_catches_up(shard: Shard) -> None:
    shard.replica.kill()
    wait_until(partial(accepts, shard.primary, shard.key, "alone"), "the primary accepts writes")
    assert shard.primary.ask("WAIT", 1, 100) == 0
    shard.replica.start()
    wait_until(partial(follows, shard.replica, shard.primary), "the replica follows again")
    wait_until(partial(has_value, shard.replica, shard.key, "alone"), "it has what was written meanwhile")


@pytest.mark.parametrize("option", [(), ("FORCE",), ("TAKEOVER",)], ids=["plain", "force", "takeover"])
def test_manual_failover_replaces_a_running_primary(shard: Shard, option: tuple[str, ...]) -> None:
    shard.write("before")
    with quick_failovers(shard.cluster):
        assert shard.replica.ask("CLUSTER", "FAILOVER", *option) == "OK"
        wait_until(lambda: role(shard.replica) == "master", "the roles are exchanged")
    wait_until(partial(follows, shard.primary, shard.replica), "the old primary follows")
    wait_until(partial(has_value, shard.replica, shard.key, "before"), "the data is served")
    wait_until(partial(accepts, shard.replica, shard.key, "after"), "writes are accepted")
    wait_until(partial(has_value, shard.primary, shard.key, "after"), "and replicated")


@pytest.mark.parametrize("option", ["FORCE", "TAKEOVER"])
def test_manual_failover_replaces_a_dead_primary(shard: Shard, option: str) -> None:
    shard.write("before")
    shard.primary.kill()
    with quick_failovers(shard.cluster):
        assert shard.replica.ask("CLUSTER", "FAILOVER", option) == "OK"
        wait_until(partial(accepts, shard.replica, shard.key, "after"), "the replica takes over")
    shard.primary.start()
    wait_until(partial(follows, shard.primary, shard.replica), "the old primary follows")
