"""Indexes that a command defines: they fill in the background, and their memory counts."""

from __future__ import annotations

from random import Random

import pytest

from shoal import plugin
from shoal.node.dataset.dataset_check import check_dataset
from shoal.node.server.jobs import index_filling
from tests.unit.dataset.mirrors import Mirror, rebuilt
from tests.unit.server.client import Client, World
from tests.unit.server.replication.pair import Pair

ENTRY_BYTES = 1000


class Sized(Mirror):
    prefixes = (b"doc", b"{doc}")
    fills_in_background = True

    def memory_bytes(self):
        return ENTRY_BYTES * len(self.digests)

    def pieces(self):
        return [self.digests]


@pytest.fixture(autouse=True)
def _declare(_forget_declarations, monkeypatch):
    monkeypatch.setattr(index_filling, "MAX_KEYS_PER_SLICE", 40)

    @plugin.data_type("toy-index")
    class Definition(plugin.ModuleData):
        follows_keys = True
        exists = False

        def save(self):
            yield 1

        @classmethod
        def load(cls, items):
            loaded = cls()
            loaded.exists = bool((yield from items.unsigned()))
            return loaded

        def commands(self):
            yield b"TOY.INDEX", b"on"

        def is_empty(self):
            return not self.exists

        def indexes(self):
            return [Sized] if self.exists else []

    described = {"group": "module", "since": "1.0.0", "complexity": "O(1)", "summary": "A toy."}

    @plugin.command("TOY.INDEX", arity=2, flags=plugin.Flag.WRITE, **described)
    def define(call, mode):
        call.module_data(Definition).exists = mode == b"on"
        call.module_data_changed()
        return plugin.OK

    @plugin.command("TOY.KEYS", arity=2, flags=plugin.Flag.READONLY, **described)
    def keys(call, mode):
        return sorted(filter(call.key_filter(writes=mode == b"w"), call.db.index_of(Sized).digests))


def key_of(number):
    return f"{{doc}}{number}" if number % 2 else f"doc{number}"


def fill(client, count):
    client("MSET", *[word for number in range(count) for word in (key_of(number), "value")])


def check(keyspace):
    check_dataset(keyspace)
    for database in keyspace.databases:
        index = database.indexes.by_factory.get(Sized, Sized())
        assert database.indexes.data_bytes == index.memory_bytes()
        if Sized in database.indexes.by_factory:
            assert index.digests.items() <= rebuilt(index, database).items()
            assert database.index_progress(Sized) < 1 or index.digests == rebuilt(index, database)


def test_a_new_index_fills_in_steps_and_reports_its_progress():
    world = World()
    client, database = world.client(), world.server.keyspace.databases[0]
    fill(client, 2000)
    client("TOY.INDEX", "on")
    progress = [database.index_progress(Sized)]
    while world.server.wants_turn:
        world.pass_time(0)
        progress.append(database.index_progress(Sized))
    assert progress == sorted(progress)
    assert (progress[0], progress[25], progress[-1]) == (0, 0.5, 1)
    assert len(database.index_of(Sized).digests) == 2000


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_an_index_that_is_filling_follows_writes_flushes_and_swaps(seed):
    world, rng = World(databases=2), Random(seed)
    client = world.client()
    fill(client, 700)
    client("TOY.INDEX", "on")
    for step in range(60):
        client("SELECT", rng.randrange(2))
        for _ in range(20):
            key, other = key_of(rng.randrange(900)), key_of(rng.randrange(900))
            client(*rng.choice([("SET", key, step), ("DEL", key), ("RENAME", key, other), ("MOVE", key, 1)]))
        if rng.random() < 0.15:
            client(*rng.choice([("SWAPDB", 0, 1), ("SWAPDB", 0, 1), ("FLUSHDB", "ASYNC")]))
        world.pass_time(1)
        if step % 5 == 0:
            check(world.server.keyspace)
    assert not world.server.keyspace.fills_indexes
    check(world.server.keyspace)


def test_eviction_frees_the_memory_of_an_index_and_no_more_keys_than_it_must():
    world = World(maxmemory=600_000, maxmemory_policy="allkeys-random")
    client, keyspace = world.client(), world.server.keyspace
    fill(client, 1000)
    client("TOY.INDEX", "on")
    while world.server.wants_turn:
        world.pass_time(1)
    assert 0.95 * keyspace.max_data_bytes < keyspace.data_bytes <= keyspace.max_data_bytes
    assert f"used_memory_dataset:{keyspace.data_bytes}\r" in client("INFO", "memory")
    check(keyspace)


@pytest.mark.parametrize("command", ["TOY.INDEX off", "FLUSHALL SYNC", "FLUSHALL ASYNC"])
def test_a_dropped_or_flushed_index_no_longer_counts(command):
    world = World()
    client, keyspace = world.client(), world.server.keyspace
    fill(client, 600)
    client("TOY.INDEX", "on")
    world.pass_time(1)
    assert keyspace.databases[0].indexes.data_bytes > 0
    client(*command.split())
    assert keyspace.data_bytes == keyspace.databases[0].store.data_bytes
    assert len(keyspace.discarded_values) == (not command.endswith(" SYNC"))
    world.pass_time(1000)
    assert not keyspace.discarded_values and not keyspace.fills_indexes


def test_a_command_finds_only_the_keys_that_its_user_may_use():
    client = World().client()
    client("MSET", "doc:r", 1, "doc:w", 1, "doc:other", 1, "doc:selector", 1)
    client("TOY.INDEX", "on")
    rules = ("+@all", "%R~doc:r", "%W~doc:w", "(+get ~*)", "(+toy.keys ~doc:s*)")
    client("ACL", "SETUSER", "ada", "on", "nopass", *rules)
    client("AUTH", "ada", "any")
    assert client("TOY.KEYS", "r") == ["doc:r", "doc:selector"]
    assert client("EVAL", "return redis.call('TOY.KEYS', 'w')", 0) == ["doc:selector", "doc:w"]


def test_a_full_sync_brings_the_index_and_its_memory():
    pair = Pair()
    for server, count in ((pair.primary, 600), (pair.replica, 900)):
        fill(Client(server, "127.0.0.1:1"), count)
        Client(server, "127.0.0.1:2")("TOY.INDEX", "on")
    pair.replica.follow_primary("127.0.0.1", 6379)
    pair.catch_up()
    while pair.replica.keyspace.fills_indexes:
        pair.replica.begin_turn(pair.replica.keyspace.now_ms)
    assert pair.replica.keyspace.databases[0].indexes.data_bytes == 600 * ENTRY_BYTES
    check(pair.replica.keyspace)


def test_an_index_can_skip_the_existing_keys_and_get_them_later(monkeypatch):
    monkeypatch.setattr(Sized, "reads_existing_keys", False)
    client = World().client()
    fill(client, 3)
    client("TOY.INDEX", "on")
    client("SET", "doc:new", 1)
    assert client.session.db.index_of(Sized).digests.keys() == {b"doc:new"}
    client.session.refill_index(Sized)
    assert len(client.session.db.index_of(Sized).digests) == 4
