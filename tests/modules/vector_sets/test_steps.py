"""DUMP, RESTORE and a long VRANDMEMBER let other clients run."""

from __future__ import annotations

from collections import Counter
from functools import cache
from random import Random

import pytest

from shoal.node.modules.vector_sets import stored_form
from shoal.node.persistence import dump_payload
from shoal.node.persistence.restore_keys_payload import MovingKey, pack
from shoal.node.resp.writer import encode_command
from shoal.node.server.cluster.migration.slot_snapshot import STEP_BYTES
from shoal.node.server.jobs import stepping
from shoal.type_kit.nodes import Node
from tests.unit.server.client import Client

SIZE = 300


@pytest.fixture(autouse=True)
def short_slices(monkeypatch):
    monkeypatch.setattr(stepping, "MAX_STEPS_PER_SLICE", 1)


@cache
def payload():
    node, rng = Node(1), Random(1)
    for number in range(SIZE):
        attributes = rng.randbytes(30_000 if number == 7 else 300)  # one is longer than a step
        node("VADD", "v", "VALUES", 2, rng.random(), rng.random(), number, "SETATTR", attributes)
    return node("DUMP", "v")


def paused(node, *argv):
    client = Client(node.server, "127.0.0.1:50001")
    client.send(encode_command([word if isinstance(word, bytes) else str(word).encode() for word in argv]))
    assert client.received() == []
    return client


def replies_of(client):
    while client.server.stepping.sessions:
        client.server.stepping.run()
    return client.received()


def test_dump_returns_the_set_as_it_was_at_its_start():
    node = Node(1)
    node("RESTORE", "v", 0, payload())
    before, client = node("DUMP", "v"), paused(node, "DUMP", "v")
    node("VREM", "v", 0)
    node("VSETATTR", "v", SIZE - 1, "{}")
    node("FLUSHALL")
    assert [reply.encode(errors="surrogateescape") for reply in replies_of(client)] == [before]


def test_a_tracking_client_gets_its_payload_before_any_invalidation():
    node = Node(1)
    node("RESTORE", "v", 0, payload())
    client = Client(node.server, "127.0.0.1:50001")
    client("CLIENT", "TRACKING", "ON")
    assert client("DUMP", "v").encode(errors="surrogateescape") == node("DUMP", "v")


def test_restore_writes_once_at_its_end():
    node, replica, reloaded = Node(1), Node(2), Node(3)
    catch_up = replica.follow(node)
    catch_up()
    node.start_aof()
    client = paused(node, "RESTORE", "v", 10**6, payload(), "REPLACE")
    assert node("SET", "v", 1, "NX") == b"OK"
    assert replies_of(client) == ["OK"] and node("VCARD", "v") == SIZE
    reloaded.load_aof(node.take_aof())
    catch_up()
    assert node("DEBUG", "DIGEST") == replica("DEBUG", "DIGEST") == reloaded("DEBUG", "DIGEST")
    assert node("PEXPIRETIME", "v") == reloaded("PEXPIRETIME", "v") > 0
    assert b"cmdstat_restore:calls=1," in node("INFO", "commandstats")


@pytest.mark.parametrize(
    ("meanwhile", "error"),
    [
        ("SET v 1", "BUSYKEY"),
        ("CONFIG SET maxmemory 1", "OOM"),
        ("CONFIG SET min-replicas-to-write 1", "NOREPLICAS"),
        ("REPLICAOF 127.0.0.1 6379", "READONLY"),
        ("ACL SETUSER default -restore", "NOPERM"),
    ],
)
def test_restore_is_checked_again_before_it_writes(meanwhile, error):
    node = Node(1)
    node("SET", "other", 1)
    client = paused(node, "RESTORE", "v", 0, payload())
    node(*meanwhile.split())
    assert [reply.split()[0] for reply in replies_of(client)] == [error]
    assert node("TYPE", "v") != b"vectorset" and client("PING") == "PONG"


@pytest.mark.parametrize("tracking", ["ON", "OFF"])
@pytest.mark.parametrize("first_leaves", [False, True])
def test_a_restore_does_not_overtake_an_earlier_one_of_its_key(tracking, first_leaves):
    node = Node(1)
    node("SET", "other", "newer")
    small, second = node("DUMP", "other"), Client(node.server, "127.0.0.1:50002")
    second("CLIENT", "TRACKING", tracking)
    paused(node, "RESTORE", "v", 0, payload(), "REPLACE")
    second.send(encode_command([b"RESTORE", b"v", b"0", small, b"REPLACE"]))
    if first_leaves:
        node.server.disconnect(next(iter(node.server.stepping.sessions.values())))
    assert replies_of(second) == ["OK"] and node("GET", "v") == b"newer"
    assert not node.keyspace.restores_in_steps


def test_a_pause_holds_a_restore_that_has_begun():
    node = Node(1)
    client = paused(node, "RESTORE", "v", 0, payload())
    node("CLIENT", "PAUSE", 10**6, "WRITE")
    assert replies_of(client) == [] and node("VCARD", "v") == 0
    node("CLIENT", "UNPAUSE")
    node.turn()
    assert replies_of(client) == ["OK"] and node("VCARD", "v") == SIZE


@pytest.mark.parametrize(
    "change", [lambda body: body[:-1], lambda body: body[:70_000], lambda body: body + b"0"]
)
def test_a_payload_of_the_wrong_length_is_refused(change):
    node = Node(1)
    client = paused(node, "RESTORE", "v", 0, dump_payload.seal(change(payload()[:-10])))
    assert replies_of(client) == [dump_payload.BAD_FORMAT] and node("DBSIZE") == 0


def test_the_target_of_migrate_loads_in_steps_and_does_not_encode_the_set_again(monkeypatch):
    node, reloaded = Node(1), Node(2)
    keys = [MovingKey(b"{v}s", 0, b"text"), MovingKey(b"v", 10**6, dump_payload.restore(payload()))]
    command = pack(keys, replace=False)
    node.start_aof()
    with monkeypatch.context() as patch:
        patch.delattr(stored_form, "save")
        assert replies_of(paused(node, *command)) == ["OK"]
    reloaded.load_aof(node.take_aof())
    assert reloaded("VCARD", "v") == SIZE and node("DEBUG", "DIGEST") == reloaded("DEBUG", "DIGEST")


def test_an_atomic_migration_sends_a_set_in_messages_that_the_target_loads_quickly():
    node = Node(1)
    node("RESTORE", "v", 0, payload())
    export, sizes = node.start_export(), []
    while not export.done:
        sizes.append(len(export.step()))
    assert sum(sizes) > 2 * STEP_BYTES > max(sizes)


def test_a_long_sample_is_even_and_from_the_set_as_it_was():
    node, names = Node(1), ["", "a\r\n", "long" * 10]
    for name in names:
        node("VADD", "v", "VALUES", 1, 1, name)
    client = paused(node, "VRANDMEMBER", "v", -30_001)
    node("VREM", "v", "")
    (sample,) = replies_of(client)
    counts = Counter(sample)
    assert len(sample) == 30_001 and sorted(counts) == names and min(counts.values()) > 9500


def test_a_restore_that_finds_no_memory_is_refused_and_changes_nothing(monkeypatch):
    def exhausted(reader, source):
        raise MemoryError

    node = Node(1)
    node("SET", "v", "old")
    client = paused(node, "RESTORE", "v", 0, payload(), "REPLACE")
    monkeypatch.setattr(dump_payload.ValueReader, "read", exhausted)
    assert replies_of(client) == [dump_payload.NO_MEMORY]
    assert node("GET", "v") == b"old" and not node.server.keyspace.restores_in_steps
