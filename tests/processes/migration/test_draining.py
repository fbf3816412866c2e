"""Draining an open slot with CLUSTER GETKEYSINSLOT and MIGRATE."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
import redis

from shoal.cluster.slots import key_slot
from tests.processes.migration.lossy_relay import LossyRelay
from tests.processes.nodes import HOST, SHOAL, Node, form_cluster, running_cluster, running_nodes, wait_until
from tests.support.peers import REDIS7_SERVER, needs

pytestmark = [pytest.mark.processes, pytest.mark.smoke]

SLOT = key_slot(b"t")
KEYS = [f"{{t}}{number}" for number in range(100)]
TIMEOUT_MS = 5000


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Node]]:
    with running_cluster(tmp_path_factory.mktemp("nodes"), 2) as nodes:
        yield nodes


@pytest.fixture
def ends(cluster: list[Node]) -> tuple[Node, Node]:
    """The source, which holds the keys, and the target of an open slot."""
    source, target = sorted(cluster, key=lambda node: not owns(node))
    for node in cluster:
        node.ask("CLUSTER", "SETSLOT", SLOT, "STABLE")
        node.ask("FLUSHALL")
    fill(source)
    open_slot(source, target)
    return source, target


def owns(node: Node) -> bool:
    mine = next(line for line in node.ask("CLUSTER", "NODES").splitlines() if "myself" in line)
    ranges = [word.split("-") for word in mine.split()[8:] if not word.startswith("[")]
    return any(int(bounds[0]) <= SLOT <= int(bounds[-1]) for bounds in ranges)


def fill(node: Node) -> None:
    for index, key in enumerate(KEYS):
        if index % 10:
            node.ask("SET", key, "x" * index)
        else:
            node.ask("RPUSH", key, *range(index + 1))
    node.ask("PEXPIRE", KEYS[1], 1_000_000)


def open_slot(source: Node, target: Node) -> None:
    target.ask("CLUSTER", "SETSLOT", SLOT, "IMPORTING", source.ask("CLUSTER", "MYID"))
    source.ask("CLUSTER", "SETSLOT", SLOT, "MIGRATING", target.ask("CLUSTER", "MYID"))


def client_of(node: Node) -> redis.Redis:
    return redis.Redis(HOST, node.port, single_connection_client=True, decode_responses=True)


def listed(client: redis.Redis, count: int = 10) -> list[str]:
    keys: list[str] = client.execute_command("CLUSTER GETKEYSINSLOT", SLOT, count)
    return keys


def all_listed(client: redis.Redis) -> list[str]:
    """All keys, starting with those of `listed`. GETKEYSINSLOT's order depends on the count."""
    return list(dict.fromkeys(listed(client) + listed(client, len(KEYS))))


def move(client: redis.Redis, target: Node | LossyRelay, keys: list[str], *options: str) -> str:
    args = ("MIGRATE", HOST, target.port, "", 0, TIMEOUT_MS, *options, "KEYS", *keys)
    try:
        return str(client.execute_command(*args))
    except redis.ResponseError as error:
        return str(error)


def count(node: Node) -> int:
    number: int = node.ask("CLUSTER", "COUNTKEYSINSLOT", SLOT)
    return number


def empty(source: Node, target: Node) -> int:
    """List and move keys until the slot is empty, like redis-cli. Returns the number of moves."""
    moves = 0
    with client_of(source) as client:
        while keys := listed(client):
            assert move(client, target, keys) in ("OK", "True")
            moves += 1
    return moves


def contents(node: Node) -> dict[str, bytes]:
    """DUMP every key, with ASKING in case the node is importing the slot."""
    found = {}
    with redis.Redis(HOST, node.port, single_connection_client=True) as client:
        for key in KEYS:
            client.execute_command("ASKING")
            found[key] = client.dump(key)
    return found


def test_migrate_moves_exactly_the_keys_that_it_names(ends: tuple[Node, Node]) -> None:
    source, target = ends
    before = contents(source)
    assert source.ask("CONFIG", "SET", "cluster-migrate-ahead", "yes") == "OK"
    with client_of(source) as client:
        for moved in range(10, len(KEYS) + 1, 10):
            assert move(client, target, listed(client)) in ("OK", "True")
            assert (count(source), count(target)) == (len(KEYS) - moved, moved)
    assert contents(target) == before
    with client_of(target) as client:
        client.execute_command("ASKING")
        assert 900_000 < int(client.execute_command("PTTL", KEYS[1])) <= 1_000_000


def test_a_batch_is_recognized_after_a_lost_reply(ends: tuple[Node, Node]) -> None:
    source, target = ends
    before = contents(source)
    with LossyRelay(target) as relay, client_of(source) as client:
        assert move(client, relay, listed(client)) in ("OK", "True")
        relay.drop_next_reply = True
        while keys := listed(client):
            assert move(client, relay, keys) in ("OK", "True")
    assert not relay.drop_next_reply
    assert (count(source), contents(target)) == (0, before)


def test_a_resent_key_replaces_its_unchanged_copy(ends: tuple[Node, Node]) -> None:
    """If a source dies before it deletes moved keys, both its successor and the target have them."""
    source, target = ends
    with client_of(source) as client, client_of(target) as other, LossyRelay(target) as new_connection:
        assert move(client, new_connection, KEYS[1:4], "COPY") in ("OK", "True")
        client.set(KEYS[1], "newer")
        other.execute_command("ASKING")
        other.set(KEYS[2], "changed here")
        assert "BUSYKEY" in move(client, target, KEYS[1:4])
        assert (client.get(KEYS[2]), count(source)) == ("xx", len(KEYS) - 2)
        for key, value in zip(KEYS[1:4], ("newer", "changed here", "xxx"), strict=True):
            other.execute_command("ASKING")
            assert other.get(key) == value


def test_a_key_of_a_closed_slot_is_never_replaced_unasked(ends: tuple[Node, Node]) -> None:
    """A node that still has keys of the slot may have been offline for a long time."""
    source, target = ends
    with client_of(source) as client:
        assert move(client, target, KEYS[1:2], "COPY") in ("OK", "True")
        target.ask("CLUSTER", "SETSLOT", SLOT, "NODE", target.ask("CLUSTER", "MYID"))
        wait_until(lambda: not owns(source), "the source knows the new owner")
        assert "BUSYKEY" in move(client, target, KEYS[1:2])


def test_a_key_that_exists_on_the_target_stays_and_the_others_move(ends: tuple[Node, Node]) -> None:
    source, target = ends
    with client_of(source) as client, client_of(target) as other:
        assert move(client, target, KEYS[:2]) in ("OK", "True")  # the target is known from now on
        keys = all_listed(client)
        other.execute_command("ASKING")
        other.execute_command("SET", keys[-1], "theirs")
        assert move(client, target, listed(client)) in ("OK", "True")
        left = listed(client, 100)
        assert keys[-1] in left and len(left) < len(keys)
        answer = move(client, target, left)
        assert answer.startswith("Target instance replied with error: BUSYKEY")
        assert listed(client) == [keys[-1]]  # the others arrived all the same
        assert move(client, target, [keys[-1]], "REPLACE") in ("OK", "True")
    assert (count(source), count(target)) == (0, len(KEYS))


def test_a_moved_key_gets_an_ask_redirect(ends: tuple[Node, Node]) -> None:
    source, target = ends
    assert empty(source, target) == 10
    with client_of(source) as client, pytest.raises(redis.exceptions.AskError):
        client.execute_command("GET", KEYS[1])
    with client_of(target) as other:
        other.execute_command("ASKING")
        assert other.execute_command("GET", KEYS[42]) == "x" * 42


@needs(REDIS7_SERVER)
def test_a_redis_target_gets_only_the_named_keys(tmp_path: Path) -> None:
    (tmp_path / "ours").mkdir()
    (tmp_path / "theirs").mkdir()
    options = ("--cluster-enabled", "yes")
    with (
        running_nodes(tmp_path / "ours", 1, *options, command=SHOAL) as ours,
        running_nodes(tmp_path / "theirs", 1, *options, command=(str(REDIS7_SERVER),)) as theirs,
    ):
        nodes = [*theirs, *ours]
        form_cluster(nodes, 2)
        source, target = ours[0], theirs[0]
        assert owns(source)
        fill(source)
        open_slot(source, target)
        assert empty(source, target) == 10
        assert (count(source), count(target)) == (0, len(KEYS))
