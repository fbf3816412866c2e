"""The active expire cycle deletes the same keys, whether or not anybody learns their names."""

import pytest

from shoal.node.dataset.keyspace import Keyspace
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
