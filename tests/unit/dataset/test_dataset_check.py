"""A valid dataset passes its check. A corrupt one is reported with the key and the broken rule."""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from typing import Any

import pytest

from shoal.cluster.slots import key_slot
from shoal.node.dataset.database import Database
from shoal.node.dataset.dataset_check import check_dataset
from shoal.node.dataset.keyspace import Keyspace
from shoal.node.dataset.structures.invariants import InvariantError
from shoal.node.dataset.structures.lfu import LfuSettings
from shoal.node.dataset.types.hashes import ExpiringHash, hash_of
from shoal.node.dataset.types.lists import ListValue
from shoal.node.dataset.types.pure_sets import WideSet
from shoal.node.dataset.types.sorted_sets import SortedSet
from shoal.node.dataset.types.stream_append import NodeLimits
from shoal.node.dataset.types.stream_groups import ConsumerGroup
from shoal.node.dataset.types.streams import Stream
from shoal.node.dataset.types.values import SetValue
from shoal.node.implementation import IS_COMPILED
from tests.unit.samples import NOW_MS
from tests.unit.server.client import World

MANY = [b"element %d" % number for number in range(2000)]


def a_dataset() -> Keyspace:
    """Large and small values of every type, some with a time to live."""
    keyspace = Keyspace(2)
    keyspace.now_ms = NOW_MS
    database = keyspace.databases[1]
    stream = Stream()
    for number in range(1, 300):
        stream.append(number, (b"field", b"%d" % number), NodeLimits())
    stream.delete(7)
    group = stream.groups[b"group"] = ConsumerGroup(0, 0)
    group.assign(9, group.add_consumer(b"reader", NOW_MS), NOW_MS)
    values = {
        b"string": b"text",
        b"set": SetValue.of(MANY),
        b"small set": SetValue.of(MANY[:5]),
        b"sorted set": SortedSet.of({member: len(member) for member in MANY}),
        b"list": ListValue(MANY),
        b"stream": stream,
        b"hash": hash_of([word for member in MANY for word in (member, b"value")]),
        b"packed": [hash_of([b"a", b"b"]) for _ in range(3)][-1],  # repeated fields get a shape
        b"expiring": hash_of([b"f", b"1", b"g", b"2"]).expiring(),
    }
    for key, value in values.items():
        database.set(key, value)
        database.set_expiry(key, NOW_MS + 1000)
    expiring = values[b"expiring"]
    assert isinstance(expiring, ExpiringHash)
    expiring.expiries.set(b"f", NOW_MS + 500)
    database.expiring_hashes.set(key_slot(b"expiring"), b"expiring", NOW_MS + 500)
    database.recount(b"expiring")
    return keyspace


def lose_a_member(value: WideSet) -> None:
    """Simulate a faulty join that loses a bucket."""
    directory = value.directory
    directory.buckets[0] = directory.buckets[0].__class__(0, directory.buckets[0].depth, 0)


def skip_an_entry(stream: Stream) -> None:
    del stream.nodes.first().offsets[3]


def change_a_score(value: SortedSet) -> None:
    value.scores.put(MANY[0], 5.5)


def disorder(value: SortedSet) -> None:
    value.order._members[0].reverse()


def cut_a_node(value: ListValue) -> None:
    value.nodes[0] = value.nodes[0][:-3]


BROKEN: dict[str, tuple[Callable[[Any], object], str]] = {
    "stream": (skip_an_entry, "the length is the number of entries"),
    "stream ": (
        lambda value: value.groups[b"group"].consumers.clear(),
        "each entry is one consumer's",
    ),
    "small set": (lambda value: value.clear(), "only strings and streams may be empty"),
    "expiring  ": (lambda value: value.expiries.set(b"none", 1), "only fields that are there expire"),
    "expiring ": (
        lambda value: value.expiries.set(b"g", 1),
        "it is known when the next field of a hash expires",
    ),
}
if not IS_COMPILED:  # Python code cannot reach into a compiled structure
    BROKEN |= {
        "expiring": (
            lambda value: value.expiries._parts[0]._heap.clear(),
            "the heap holds the moment of every name",
        ),
        "sorted set": (change_a_score, "the order holds each member once, with its score"),
        "sorted set ": (disorder, "each pair is greater than the one before"),
        "list": (cut_a_node, "a node of bytes is a fixed number of framed elements"),
        "list ": (lambda value: value.tail.pop(), "the size is that of head, nodes and tail together"),
        "set": (lose_a_member, "the size is that of all buckets together"),
        "packed": (lambda value: setattr(value, "packed", b""), "the mark stands behind each value"),
        "hash": (lambda value: delattr(value, "directory"), "AttributeError"),
    }


@pytest.mark.parametrize(("name", "broken", "rule"), [(name, *each) for name, each in BROKEN.items()])
def test_a_corrupt_value_is_reported_with_its_key(
    name: str, broken: Callable[[Any], object], rule: str
) -> None:
    keyspace, key = a_dataset(), name.strip().encode()
    check_dataset(keyspace)
    broken(keyspace.databases[1].stored(key))
    with pytest.raises(InvariantError, match=rule) as found:
        check_dataset(keyspace)
    assert f"database 1, key {key!r}: " in str(found.value)


def put_elsewhere(database: Database) -> None:
    database.set(b"astray", b"")
    tables, slot = database.store.tables, key_slot(b"astray")
    tables[slot], tables[slot ^ 1] = tables[slot ^ 1], tables[slot]


TABLES: dict[str, Callable[[Database], object]] = {
    "only hashes that exist": lambda database: database.expiring_hashes.set(0, b"none", 1),
}
if not IS_COMPILED:  # Python cannot corrupt the compiled store
    TABLES |= {
        "a slot that is not its own": put_elsewhere,
        "are those of its slots": lambda database: database.store.tables[key_slot(b"list")].put(b"none", b""),
        "each key has a last access": lambda database: setattr(database.store, "_size", 1),
        "only keys that exist expire": lambda database: database.store.expiries.set(0, b"none", 1),
        "the keys with a moment are counted": lambda database: setattr(database.store.expiries, "count", 1),
    }


@pytest.mark.parametrize(("rule", "broken"), TABLES.items(), ids=TABLES)
def test_tables_that_disagree_with_the_keys_are_reported(
    rule: str, broken: Callable[[Database], object]
) -> None:
    keyspace = a_dataset()
    broken(keyspace.databases[1])
    with pytest.raises(InvariantError, match=f"database 1.*{rule}"):
        check_dataset(keyspace)


def test_debug_check_dataset_reports_corruption() -> None:
    world = World(enable_debug_command="yes")
    client = world.client()
    client("SADD", "large", *MANY)
    client("RPUSH", "list", *MANY)
    assert client("DEBUG", "CHECK-DATASET") == "OK"
    value = world.server.keyspace.databases[0].stored(b"large")
    assert isinstance(value, SetValue)
    for member in MANY:
        value.discard(member)
    answer = client("DEBUG", "CHECK-DATASET")
    assert answer.startswith("ERR The dataset is corrupted: database 0, key b'large': not true: ")


@pytest.mark.parametrize("counts_before", [False, True])
def test_adopted_data_follows_an_eviction_policy_that_changed_during_loading(
    counts_before: bool,
) -> None:
    rules = LfuSettings(Random(1))
    keyspace = Keyspace(2)
    keyspace.set_lfu(rules if counts_before else None)
    loaded = keyspace.empty_copy()
    loaded.databases[0].set(b"key", b"value")
    keyspace.set_lfu(None if counts_before else rules)
    keyspace.adopt(loaded)
    check_dataset(keyspace)
    assert keyspace.databases[0].read(b"key") == b"value"


def test_a_hash_with_field_expiry_is_indexed_after_a_reload_until_it_is_deleted() -> None:
    world = World(enable_debug_command="yes")
    client, database = world.client(), world.server.keyspace.databases[0]
    client("HSET", "hash", "field", "value")
    client("HPEXPIRE", "hash", 1000, "FIELDS", 1, "field")
    client("DEBUG", "RELOAD")
    assert client("DEBUG", "CHECK-DATASET") == "OK"
    assert database.expiring_hashes.count == 1
    client("DEL", "hash")
    assert database.expiring_hashes.count == 0
