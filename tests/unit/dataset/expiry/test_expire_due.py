"""The active expire cycle deletes the same keys, whether or not anybody learns their names."""

from unittest.mock import patch

import pytest

from shoal.node.dataset.expiry.field_expiry import watch_fields
from shoal.node.dataset.keyspace import Keyspace
from shoal.node.dataset.types.hashes import hash_of
from tests.unit.dataset.observing import named_events


@pytest.mark.parametrize("is_observed", [False, True])
def test_the_earliest_keys_go_first_and_are_counted(is_observed: bool) -> None:
    keyspace = Keyspace(1)
    database = keyspace.databases[0]
    for at_ms in range(1, 11):
        database.set_until(b"k%d" % at_ms, b"v", at_ms)
    events = named_events(keyspace) if is_observed else []
    keyspace.now_ms = 8
    assert [database.expire_due(5) for _ in range(3)] == [5, 3, 0]
    assert sorted(database.keys()) == [b"k10", b"k9"]
    assert (keyspace.expired, keyspace.data_bytes) == (8, database.data_bytes)
    assert events == [f"expired k{at_ms}" for at_ms in range(1, 9) if is_observed]
    database.store.check()


@pytest.mark.parametrize("evicts", [False, True])
def test_only_the_keys_of_an_index_are_removed_one_by_one(evicts: bool) -> None:
    keyspace = Keyspace(1)
    database, indexed = keyspace.databases[0], [b"3", b"4", b"8"]
    for at_ms in range(1, 10):
        key, value = b"%d" % at_ms, hash_of([b"f", b"v"])
        if key in indexed:
            value.expiring().expiries.set(b"f", 99)
        database.load(key, value if key in indexed or at_ms % 2 else b"v", at_ms)
        watch_fields(database, key, value)
    with patch.object(database.indexes, "remove", wraps=database.indexes.remove) as remove:
        if evicts:
            assert [database.evict(keys.split(), 1) for keys in (b"1 2 3", b"3 2")] == [1, 1]
            assert database.evict(b"2 4 5 6 7 8 9".split(), 1 << 20) == 7
        else:
            keyspace.now_ms = 9
            assert [database.expire_due(5) for _ in range(3)] == [5, 4, 0]
            assert keyspace.expired == 9
    assert [call.args[0] for call in remove.call_args_list] == indexed
    assert (len(database), database.expiring_hashes.count) == (0, 0)
    assert keyspace.data_bytes == database.data_bytes
