"""Active defragmentation moves keys without changing them."""

from __future__ import annotations

from random import Random

import pytest

from shoal.node.dataset.dataset_check import check_dataset
from shoal.node.dataset.digest import keyspace_digest
from shoal.node.dataset.keyspace import Keyspace
from shoal.node.dataset.types.lists import ListValue
from shoal.node.implementation import IS_COMPILED

pytestmark = pytest.mark.skipif(not IS_COMPILED, reason="only the compiled store moves keys")

KEYS = [b"%b%d" % (tag, number) for tag in (b"", b"{one slot}") for number in range(1500)]


def write(keyspace: Keyspace, key: bytes, rng: Random) -> None:
    value = rng.choice([key, key * 150, key * 5000, ListValue([key])])
    if rng.random() < 0.5:
        keyspace.databases[0].set(key, value)
    else:
        keyspace.databases[0].set_until(key, value, rng.randrange(1, 1000))


@pytest.fixture
def keyspace() -> Keyspace:
    keyspace, rng = Keyspace(1), Random(1)
    for key in KEYS:
        write(keyspace, key, rng)
        keyspace.steady_ms += 1
    return keyspace


def move_all(keyspace: Keyspace, between_steps=lambda: None) -> int:
    position, total = (0, 0), 0
    while position is not None:
        position, moved = keyspace.databases[0].store.move_keys(position, 100)
        assert moved < 200
        total += moved
        between_steps()
    return total


def test_a_pass_moves_each_key_once_and_keeps_all_about_it(keyspace: Keyspace) -> None:
    store = keyspace.databases[0].store
    before = keyspace_digest(keyspace), list(map(store.last_access, KEYS)), store.next_expiry()
    assert move_all(keyspace) == move_all(keyspace) == len(KEYS)
    assert (keyspace_digest(keyspace), list(map(store.last_access, KEYS)), store.next_expiry()) == before
    check_dataset(keyspace)
    keyspace.now_ms = 1000
    assert keyspace.databases[0].expire_due(len(KEYS)) > 1000
    assert store.expiry_count == 0


def test_keys_may_change_between_the_steps_of_a_pass(keyspace: Keyspace) -> None:
    rng, database = Random(2), keyspace.databases[0]

    def change() -> None:
        keyspace.set_defragmenting(rng.random() < 0.5)
        for key in rng.sample(KEYS, 100):
            if rng.random() < 0.5:
                database.delete(key)
            else:
                write(keyspace, key, rng)

    assert move_all(keyspace, change) > 1000
    check_dataset(keyspace)
    for key in KEYS:
        database.delete(key)
    assert keyspace.data_bytes == 0


def test_the_keys_that_a_snapshot_still_needs_stay_in_place(keyspace: Keyspace) -> None:
    cursor = keyspace.databases[0].store.open_cursor(None)
    cursor.advance(1)
    assert move_all(keyspace) == 0
    cursor.close()
    assert move_all(keyspace) == len(KEYS)
