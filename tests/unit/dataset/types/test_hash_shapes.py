"""In pure Python, small hashes with the same fields are packed and share their names."""

from __future__ import annotations

from collections.abc import Sequence

import pytest

from shoal.node.dataset.keyspace import Keyspace
from shoal.node.dataset.types import hash_shapes
from shoal.node.dataset.types.hash_shapes import (
    MAX_FIELD_BYTES,
    MAX_FIELDS,
    MAX_SEEN,
    MAX_SHAPES,
    shape_of,
)
from shoal.node.dataset.types.hashes import (
    HashValue,
    hash_of,
    new_hash,
)
from shoal.node.dataset.types.pure_hashes import MAX_PACKED_BYTES, PackedHash
from shoal.node.dataset.types.values import type_name
from tests.unit.commands.client import Client
from tests.unit.dataset.limits import pure_only
from tests.unit.samples import load, plain_keyspace, save

pytestmark = pure_only

RECORD = [b"name", b"Ada", b"born", b"1815", b"died", b"1852"]


def packed_hash(args: Sequence[bytes]) -> HashValue:
    """Create a hash twice, so that the second is packed."""
    hash_of(args)
    value = hash_of(args)
    assert type(value) is PackedHash
    assert type_name(value) == b"hash"
    return value


def test_fields_seen_twice_are_packed_however_they_were_added() -> None:
    packed = packed_hash(RECORD)
    one_by_one = [new_hash() for _ in range(len(RECORD))]
    for value in one_by_one:
        for field, content in zip(RECORD[::2], RECORD[1::2], strict=True):
            value.put(field, content)
    assert type(one_by_one[-1]) is PackedHash
    assert all(value == packed for value in one_by_one)
    assert one_by_one[-1].shape is packed.shape


def test_packed_values_may_contain_any_byte() -> None:
    value = packed_hash(RECORD)
    for byte in range(255):
        value.put(b"name", bytes([byte]))
        value.put(b"born", bytes(range(byte + 1)))
        assert value == {b"name": bytes([byte]), b"born": bytes(range(byte + 1)), b"died": b"1852"}
        assert type(value) is PackedHash
    value.put(b"died", b"\xff")
    assert type(value) is HashValue
    assert value[b"died"] == b"\xff"


@pytest.mark.parametrize("size", [MAX_PACKED_BYTES - 14, MAX_PACKED_BYTES])
def test_an_oversized_hash_becomes_a_table_that_shares_field_names(size: int) -> None:
    value = packed_hash(RECORD)
    names = value.shape.fields
    value.put(b"name", b"x" * size)
    assert (type(value) is HashValue) == (size == MAX_PACKED_BYTES)
    assert value[b"name"] == b"x" * size
    made = hash_of([b"name", b"x" * MAX_PACKED_BYTES, *RECORD[2:]])
    assert type(made) is HashValue
    assert all(mine is shared for mine, shared in zip(made, names, strict=True))


def test_fields_that_are_many_long_or_repeated_have_no_shape() -> None:
    many = tuple(b"%d" % number for number in range(MAX_FIELDS + 1))
    for fields in (many, (b"x" * (MAX_FIELD_BYTES + 1),), (b"a", b"a")):
        assert [shape_of(fields) for _ in range(3)] == [None] * 3
    shape_of(many[1:])
    assert shape_of(many[1:]) is not None


def test_unique_fields_get_no_shape_and_the_caches_stay_bounded() -> None:
    packed_hash(RECORD)
    for number in range(3 * MAX_SEEN):
        assert type(hash_of([b"id:%d" % number, b"1"])) is HashValue
    assert len(hash_shapes._seen) <= MAX_SEEN
    for number in range(2 * MAX_SHAPES):
        packed_hash([b"twice:%d" % number, b"1"])
    assert len(hash_shapes._shapes) <= MAX_SHAPES
    assert packed_hash(RECORD) == dict(zip(RECORD[::2], RECORD[1::2], strict=True))


def test_a_packed_hash_stores_its_values_in_one_string() -> None:
    value = packed_hash(RECORD)
    assert value.packed == b"Ada\xc11815\xc11852\xc1"
    value.put(b"born", b"10 December 1815")
    assert value.packed == b"Ada\xc110 December 1815\xc11852\xc1"


def test_packed_hashes_survive_saving_and_load_as_packed() -> None:
    keyspace = Keyspace(16)
    for number in range(3):
        keyspace.databases[0].set(b"shaped %d" % number, packed_hash([*RECORD, b"number", b"%d" % number]))
    loaded = load(save(keyspace))
    assert plain_keyspace(loaded) == plain_keyspace(keyspace)
    assert all(type(loaded.databases[0].read_hash(b"shaped %d" % n)) is PackedHash for n in range(3))


def test_hdel_goes_on_after_the_hash_has_become_a_table() -> None:
    client = Client()
    client.keyspace.databases[0].set(b"k", packed_hash(b"first-of-3 1 second-of-3 2 third-of-3 3".split()))
    assert client("HDEL k first-of-3 second-of-3") == 2
