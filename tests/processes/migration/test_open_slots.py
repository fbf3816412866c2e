"""A half-migrated slot survives a crash, failover or restart of its source or target.

Shoal and Valkey both replicate open slots, so this holds in a shard with one of each.
tests/sim/migration/test_open_slots.py has shards of Shoal alone.
"""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import hiredis
import pytest

from shoal.cluster.slots import key_slot
from shoal.node.resp.writer import encode_command
from tests.processes import mixed_cluster
from tests.processes.cluster_load import Connection
from tests.processes.nodes import HOST, SHOAL, Node, wait_until
from tests.support.patience import DEADLINE_SECONDS
from tests.support.peers import REDIS82_SERVER, VALKEY9_CLI, VALKEY9_SERVER, needs

pytestmark = pytest.mark.processes

VALKEY = (str(VALKEY9_SERVER),)
REDIS = (str(REDIS82_SERVER),)
DIRECTIVES = ("--cluster-replica-validity-factor", "0", "--appendonly", "yes")
KINDS = [
    pytest.param((SHOAL, SHOAL, VALKEY, VALKEY), id="valkey-replicas", marks=needs(VALKEY9_SERVER)),
    pytest.param(
        (VALKEY, VALKEY, SHOAL, SHOAL),
        id="valkey-primaries",
        marks=needs(VALKEY9_SERVER),
    ),
]
"""The source, the target, and a replica of each."""


@dataclass
class HalfMoved:
    """Of six counters of one slot, all at 100, three have moved from the source to the target."""

    source: Node
    target: Node
    voter: Node
    successors: dict[int, Node]
    """The replica of each of the two, by its port."""
    slot: int
    counters: list[str]

    def alive(self) -> list[Node]:
        nodes = [self.source, self.target, self.voter, *self.successors.values()]
        return [node for node in nodes if node.process is not None]

    def increments(self) -> list[int]:
        """Increment every counter once, following redirects."""
        return [follow_redirections(self.voter, "INCR", counter) for counter in self.counters]


def follow_redirections(node: Node, *args: str) -> int:
    """Run a command and follow its redirects. After any other error, retry from `node`."""
    replies: list[int] = []

    def try_once() -> bool:
        port, commands = node.port, [args]
        for _ in range(5):
            with closing(Connection((HOST, port))) as connection:
                connection.send(b"".join(encode_command([w.encode() for w in each]) for each in commands))
                reply = [connection.receive() for _ in commands][-1]
            if not isinstance(reply, hiredis.ReplyError):
                replies.append(reply)
                return True
            kind, *rest = str(reply).split()
            if kind not in {"MOVED", "ASK"}:
                return False
            port = int(rest[1].rpartition(":")[2])
            commands = [("ASKING",), args] if kind == "ASK" else [args]
        return False

    wait_until(try_once, f"somebody answers {' '.join(args)}")
    return replies[0]


@pytest.fixture
def half_moved(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[HalfMoved]:
    commands = [*request.param[:2], SHOAL, *request.param[2:]]
    with mixed_cluster.started(tmp_path, commands, *DIRECTIVES) as nodes:
        source, target, voter, *replicas = nodes
        mixed_cluster.share_slots([source, target, voter])
        mixed_cluster.introduce(nodes)
        for node, successor in zip((source, target), replicas, strict=True):
            mixed_cluster.replicate(successor, node)
            # Valkey propagates SETSLOT only if it sees a replica online, which can be after that has synced.
            wait_until(partial(has_online_replica, node), f"node {node.port} sees its replica online")
        for node in nodes:
            wait_until(partial(mixed_cluster.is_healthy, node), f"node {node.port} is healthy")
        tag = mixed_cluster.key_of(source)
        source.ask("DEL", tag)
        moved = HalfMoved(
            source,
            target,
            voter,
            {source.port: replicas[0], target.port: replicas[1]},
            key_slot(tag.encode()),
            [f"{{{tag}}}{number}" for number in range(6)],
        )
        for counter in moved.counters:
            source.ask("SET", counter, 100)
        target.ask("CLUSTER", "SETSLOT", moved.slot, "IMPORTING", mixed_cluster.id_of(source))
        source.ask("CLUSTER", "SETSLOT", moved.slot, "MIGRATING", mixed_cluster.id_of(target))
        source.ask("MIGRATE", HOST, target.port, "", 0, 5000, "KEYS", *moved.counters[:3])
        for node in (source, target):
            wait_until(partial(is_copied, node), f"the replica of node {node.port} has all")
        yield moved


def has_online_replica(node: Node) -> bool:
    return "state=online" in node.info("replication").get("slave0", "")


def is_copied(node: Node) -> bool:
    info = node.info("replication")
    return f"offset={info['master_repl_offset']}," in info.get("slave0", "")


def leads(node: Node) -> bool:
    return mixed_cluster.role(node) == "master"


@pytest.mark.parametrize("half_moved", KINDS, indirect=True)
@pytest.mark.parametrize("end", ["source", "target"])
def test_clients_find_every_key_when_an_end_of_the_move_dies(half_moved: HalfMoved, end: str) -> None:
    dead: Node = getattr(half_moved, end)
    successor = half_moved.successors[dead.port]
    dead.kill()
    successor.ask("CLUSTER", "FAILOVER", "FORCE")  # saves the wait for the node timeout
    wait_until(partial(leads, successor), "the replica has taken over")
    assert half_moved.increments() == 6 * [101]


@pytest.mark.parametrize("half_moved", KINDS, indirect=True)
def test_no_key_is_lost_when_the_target_fails_over_and_restarts(half_moved: HalfMoved) -> None:
    """A manual failover and a clean restart, while the keys are in a slot that another node owns."""
    target, successor = half_moved.target, half_moved.successors[half_moved.target.port]
    successor.ask("CLUSTER", "FAILOVER")
    wait_until(partial(leads, successor), "the replica has taken over")
    wait_until(partial(mixed_cluster.follows, target, successor), "the former primary follows")
    mark = f"[{half_moved.slot}-<-{mixed_cluster.id_of(half_moved.source)}]"
    assert mark in successor.ask("CLUSTER", "NODES")
    successor.stop()
    successor.start()
    assert successor.ask("DBSIZE") == 3
    assert half_moved.increments() == 6 * [101]


@needs(REDIS82_SERVER, VALKEY9_SERVER, VALKEY9_CLI)
@pytest.mark.parametrize(
    ("half_moved", "ends"),
    [
        pytest.param((SHOAL, VALKEY, VALKEY, SHOAL), ["source", "target"], id="to-valkey9"),
        pytest.param((VALKEY, SHOAL, SHOAL, VALKEY), ["target", "source"], id="from-valkey9"),
        pytest.param((SHOAL, REDIS, SHOAL, REDIS), ["source"], id="to-redis82"),
    ],
    indirect=["half_moved"],
)
def test_a_move_between_two_kinds_is_finished_after_failovers(half_moved: HalfMoved, ends: list[str]) -> None:
    """Redis neither replicates open slots nor follows a target's failover, so there the source changes."""
    nodes, count = half_moved.alive(), 100
    for end in ends:
        old: Node = getattr(half_moved, end)
        successor = half_moved.successors[old.port]
        mixed_cluster.wait_for_agreement(nodes)
        successor.ask("CLUSTER", "FAILOVER")
        wait_until(partial(mixed_cluster.follows, old, successor), "the roles are exchanged")
        setattr(half_moved, end, successor)
        count += 1
        assert half_moved.increments() == 6 * [count]
    source, target = half_moved.source, half_moved.target
    source.ask("MIGRATE", HOST, target.port, "", 0, 60_000, "KEYS", *half_moved.counters[3:])
    for node in (target, source):
        node.ask("CLUSTER", "SETSLOT", half_moved.slot, "NODE", mixed_cluster.id_of(target))
    wait_until(partial(passes_check, source), "all agree, and no primary or replica has an open slot")
    assert target.ask("MGET", *half_moved.counters) == 6 * [str(count)]


def passes_check(node: Node) -> bool:
    check = [str(VALKEY9_CLI), "--cluster", "check", node.address]
    return subprocess.run(check, capture_output=True, timeout=DEADLINE_SECONDS, check=False).returncode == 0
