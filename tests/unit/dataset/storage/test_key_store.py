"""The key store, at sizes where its indexes split and join and its heaps have several pages."""

import sys
import tracemalloc
from collections import Counter
from random import Random

import pytest

from shoal.cluster.slots import SLOT_COUNT, key_slot
from shoal.node.dataset.keyspace import Keyspace
from shoal.node.dataset.observers import Change
from shoal.node.dataset.snapshot import SnapshotIterator
from shoal.node.dataset.storage.records import SHORT_BYTES
from shoal.node.implementation import IS_COMPILED
from tests.unit.allocations import traced
from tests.unit.dataset.observing import observe
from tests.unit.dataset.recording_sink import RecordingSink
from tests.unit.samples import plain_keyspace

compiled_only = pytest.mark.skipif(not IS_COMPILED, reason="needs the compiled implementation")
TAGGED = [b"{tag}%d" % number for number in range(10_000)]


def database_with(keys):
    database = Keyspace(1).databases[0]
    for key in keys:
        database.set(key, b"old")
    return database


def test_setting_many_strings_adds_overwrites_and_removes_expiries():
    database = database_with(TAGGED[:3])
    database.set_strings(TAGGED[:1500], TAGGED[:1500])
    database.set_until(b"other", b"old", 1 << 50)
    database.set_strings([b"other"], [b"other"])
    database.store.check()
    assert plain_keyspace(database.keyspace) == {(0, key): (key, None) for key in [*TAGGED[:1500], b"other"]}


def change_a_key(database, model, key, rng, deletions):
    expiry_ms = rng.choice([None, rng.randrange(1, 50), rng.randrange(1, 1 << 63)])
    if rng.random() < deletions:
        assert database.delete(key) == (model.pop((0, key), None) is not None)
    elif (0, key) in model and rng.random() < 0.3:
        database.set_expiry(key, expiry_ms)
        model[0, key] = (model[0, key][0], expiry_ms)
    else:
        value = rng.randbytes(rng.choice([0, 5, 6, 40, SHORT_BYTES - 1, SHORT_BYTES]))
        database.set(key, value) if expiry_ms is None else database.set_until(key, value, expiry_ms)
        model[0, key] = (value, expiry_ms)


@pytest.mark.slow
@pytest.mark.parametrize("tags", [1, 20, 3000])
def test_overlapping_snapshots_see_their_start_while_the_store_grows_and_shrinks(tags):
    rng, database, model, snapshots = Random(tags), database_with([]), {}, []
    keys = [b"{%d}%d" % (number % tags, number) for number in range(3000)]
    for deletions in (0, 0.3, 0.99, 0.99, 0, 0.5):
        sink = RecordingSink()
        snapshots.append((SnapshotIterator(database.keyspace, sink), sink, model.copy()))
        for count, key in enumerate(rng.choices(keys, k=4000)):
            change_a_key(database, model, key, rng, deletions)
            if count % 20 == 0:
                rng.choice(snapshots)[0].step(rng.randrange(20))
        database.store.check()
        assert plain_keyspace(database.keyspace) == model
    database.flush(lazily=True)
    for iterator, sink, expected in snapshots:
        while not iterator.step(100):
            database.keyspace.discarded[0].free(100)
        assert sink.keys == expected
        assert iterator.keys_written == iterator.total == len(expected)


def test_a_step_does_not_pass_all_changed_keys_at_once():
    keys = [b"%d" % number for number in range(5000)]
    database = database_with(keys)
    iterator = SnapshotIterator(database.keyspace, RecordingSink())
    database.set_strings(keys, keys)
    assert not any(iterator.step(100) for _ in range(5))


@pytest.mark.slow
def test_keys_expire_in_order():
    rng, database, expired = Random(1), database_with([]), []
    expiries = {key: rng.randrange(500) for key in TAGGED}
    for key, at_ms in expiries.items():
        database.set_until(key, b"v", at_ms)
    observe(database.keyspace, lambda event: expired.append(event.key), Change.EXPIRED)
    for database.keyspace.now_ms in range(0, 600, 100):
        database.expire_due(len(TAGGED))
        database.store.check()
    assert expired == sorted(TAGGED, key=lambda key: (expiries[key], key))


@pytest.mark.parametrize("tags", [1, 300])
def test_the_expired_keys_are_listed_up_to_a_limit(tags):
    rng, database = Random(tags), database_with([])
    expiries = {b"{%d}%d" % (number % tags, number): rng.randrange(1, 500) for number in range(1000)}
    for key, at_ms in expiries.items():
        database.set_until(key, b"v", rng.randrange(1, 500))
        database.set_expiry(key, at_ms)
    for now_ms in (0, 1, 20, 250, 500):
        database.keyspace.now_ms, due = now_ms, [key for key in expiries if expiries[key] <= now_ms]
        assert sorted(database.expired_keys(len(due))) == sorted(due)
        assert not due or database.expired_keys(len(due) - 1) is None


@pytest.mark.parametrize("grows", [False, True])
def test_a_scan_returns_each_lasting_key_once_while_its_slot_is_resized(grows):
    lasting, others = TAGGED[:600], TAGGED[600:]
    database, found, cursor = database_with(lasting if grows else TAGGED), Counter(), None
    while cursor != 0:
        cursor, keys = database.scan(cursor or 0, 10)
        assert len(keys) < 40 and cursor < 1 << 62
        found.update(keys)
        for key in others[:100]:
            database.set(key, b"v") if grows else database.delete(key)
        del others[:100]
    assert {found[key] for key in lasting} == {1}


@pytest.mark.slow
def test_a_random_key_is_as_likely_in_a_full_slot_as_in_a_sparse_one():
    database, rng = database_with(TAGGED[:1500] + [b"%d" % number for number in range(500)]), Random(1)
    drawn = [database.random_key(rng) for _ in range(4000)]
    assert 2800 < sum(key.startswith(b"{") for key in drawn) < 3200
    assert len(set(drawn)) > 1640  # 1,729 are expected


@pytest.mark.slow
@pytest.mark.parametrize("hides_a_slot", [False, True])
@pytest.mark.parametrize("method", ["sample", "sample_expiring"])
def test_a_sample_for_eviction_is_fair_however_the_keys_are_spread(method, hides_a_slot):
    database, rng = database_with([]), Random(1)
    hidden = [b"{hidden}%d" % number for number in range(2000 * hides_a_slot)]
    for key in (*TAGGED[:1500], *(b"%d" % number for number in range(500)), *hidden):
        database.set_until(key, b"v", 1 << 50)
    database.hide_slots(hides_a_slot << key_slot(b"hidden"))
    drawn = [key for _ in range(400) for key in getattr(database, method)(rng, 5)]
    assert 1400 < sum(key.startswith(b"{tag}") for key in drawn) < 1600
    assert not {*drawn} & {*hidden}


def test_hidden_slots_are_not_listed_sampled_or_expired_even_after_a_flush():
    database, rng = database_with([b"flushed"]), Random(1)
    database.hide_slots(1 << key_slot(b"tag"))
    database.flush()
    for key in (*TAGGED[:500], b"visible"):
        database.set_until(key, b"v", 1)
    database.store.check()
    assert (len(database), database.count_visible(), database.peek(TAGGED[0])) == (501, 1, b"v")
    assert database.scan(0, 10) == (0, list(database.visible_keys())) == (0, [b"visible"])
    for picked in (
        [database.random_key(rng)],
        database.sample(rng, 5),
        database.sample_expiring(rng, 5),
    ):
        assert set(picked) == {b"visible"}
    database.keyspace.now_ms = 1
    assert (database.expire_due(1000), database.random_key(rng)) == (1, None)
    assert len(database.drop_from_slot(key_slot(b"tag"), 100)) == 100
    database.hide_slots(0)
    assert database.expire_due(1000) == 400


@pytest.mark.parametrize("lazily", [False, True])
def test_every_reference_to_a_value_is_released(lazily):
    database, value = database_with([]), bytearray(b"v")
    before = sys.getrefcount(value)
    for key in TAGGED[:10]:
        database.set(key, value)
        database.set_expiry(key, 5)
        database.replace(key, value)
    database.delete(TAGGED[0])
    database.set(TAGGED[1], b"short")
    iterator = SnapshotIterator(database.keyspace, RecordingSink())
    database.flush(lazily=lazily)
    database.keyspace.discarded.clear()
    assert sys.getrefcount(value) == before + 8
    iterator.stop()
    assert sys.getrefcount(value) == before


@compiled_only
def test_a_small_key_takes_little_memory_and_leaves_none_behind():
    database, keys = database_with([]), [b"{t}%011d" % number for number in range(5000)]
    with traced():
        database.set_strings(keys, [bytes(16)] * len(keys))
        per_key = tracemalloc.get_traced_memory()[0] / len(keys)
        assert abs(per_key - database.store.memory_bytes(keys[0])) < 4 and per_key < 64
        for key in keys:
            database.set_expiry(key, 0)
        database.expire_due(len(keys))
        assert tracemalloc.get_traced_memory()[0] < 2000


@compiled_only
@pytest.mark.parametrize(
    ("method", "args"),
    [
        ("get", [None]),
        ("touch", ["text"]),
        ("put", [b"k", None, None]),
        ("put", [b"k", b"v", 1 << 63]),
        ("remove", [b"missing"]),
        ("replace", [b"missing", b"v"]),
        ("count_in_slot", [-1]),
        ("scan_slot", [SLOT_COUNT, 0, 1]),
        ("open_cursor", [[key_slot(b"k"), SLOT_COUNT]]),
        ("pause_expiry", [[SLOT_COUNT]]),
    ],
)
def test_bad_arguments_raise_and_change_nothing(method, args):
    database = database_with([b"k"])
    with pytest.raises((TypeError, LookupError, OverflowError)):
        getattr(database.store, method)(*args)
    database.store.check()
    assert dict(database.items()) == {b"k": b"old"}
    assert database.delete(b"k")


@compiled_only
@pytest.mark.parametrize("size", [0, 1, 1024, 4096], ids=["first key", "resize", "split", "second page"])
def test_a_failed_allocation_leaves_the_store_intact(size):
    testcapi, store = pytest.importorskip("_testcapi"), database_with([]).store
    for key in TAGGED[:size]:
        store.put(key, b"v", 1)
    for allowed in range(100):
        try:
            testcapi.set_nomemory(allowed, allowed + 1)
            store.put(b"{tag}new", b"v", 1)
            break
        except MemoryError:  # the last allocation, for the memory count, follows the change
            assert len(store) == store.expiry_count == size + (store.get(b"{tag}new") == b"v")
        finally:
            testcapi.remove_mem_hooks()
            store.check()
    assert allowed > 1 and len(store) == size + 1


@pytest.mark.parametrize("limit", [7, 100])
def test_dropping_a_slot_leaves_the_other_keys_and_their_expiries(limit):
    keys, dropped = [b"{t}%d" % number for number in range(20)], []
    database = database_with([*keys, b"other"])
    for number, key in enumerate([*keys[::2], b"other"]):
        database.set_expiry(key, database.keyspace.now_ms + 1 + number)
    while part := database.drop_from_slot(key_slot(b"t"), limit):
        dropped += part
        database.store.check()
    assert sorted(dropped) == sorted(keys)
    assert (list(database.keys()), database.store.expiry_count) == ([b"other"], 1)
    database.keyspace.now_ms += 100
    assert database.expire_due(100) == 1
