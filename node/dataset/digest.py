"""Order-independent digests that show whether two servers hold the same data.

They match DEBUG DIGEST and DEBUG DIGEST-VALUE of Redis 8.0 and Valkey 8.1. (Redis 7.0 formats scores with 17
digits, so it differs for a score such as 0.1.) Two operations build a digest. `_add` XORs in a SHA-1, so
order does not matter. `_chain` hashes the result again, so order does.
"""

from __future__ import annotations

from hashlib import sha1

from shoal.node.dataset.algorithms.grisu import grisu_text
from shoal.node.dataset.database import Database
from shoal.node.dataset.keyspace import Keyspace
from shoal.node.dataset.types.hashes import ExpiringHash
from shoal.node.dataset.types.lists import ListValue
from shoal.node.dataset.types.sorted_sets import SortedSet
from shoal.node.dataset.types.stream_ids import SEQUENCE_BITS, SEQUENCE_MAX
from shoal.node.dataset.types.streams import Stream
from shoal.node.dataset.types.values import SetValue, Value

from_bytes = int.from_bytes

_SIZE = 20
_STRING = from_bytes(sha1(bytes(4)).digest())
"""The hash of the type number of strings."""
_EXPIRES = b"!!expire!!"
_FIELD_EXPIRES = b"!!hexpire!!"


def keyspace_digest(keyspace: Keyspace) -> bytes:
    """Return the digest of all databases, including expired keys. An empty dataset gives zeros."""
    digest = 0
    for database in keyspace.databases:
        if not len(database):
            continue
        digest = _chain(digest, database.index.to_bytes(4, "big"))
        for key in database.keys():  # noqa: SIM118 (no dict)
            value = database.stored(key)
            assert value is not None
            expires = database.expiry(key) is not None
            if type(value) is bytes and not expires:
                entry = _string_entry(key, value)
            else:
                entry = _add_value(_chain(0, key), value, expires)
            digest = _add(digest, entry.to_bytes(_SIZE, "big"))
    return digest.to_bytes(_SIZE, "big")


def _string_entry(key: bytes, value: bytes) -> int:
    """A fast path for strings without an expiry, the most common keys."""
    digest = from_bytes(sha1(sha1(key).digest()).digest()) ^ _STRING
    digest = from_bytes(sha1(digest.to_bytes(_SIZE)).digest()) ^ from_bytes(sha1(value).digest())
    return from_bytes(sha1(digest.to_bytes(_SIZE)).digest())


def value_digest(database: Database, key: bytes) -> bytes:
    """Return the digest of a key's value and whether it has an expiry. A missing key gives zeros."""
    value = database.peek(key)
    if value is None:
        return bytes(_SIZE)
    return _add_value(0, value, database.expiry(key) is not None).to_bytes(_SIZE, "big")


def contents_digest(value: Value) -> int:
    """Return a digest of the value's contents that does not depend on how they are stored."""
    return _add_value(0, value, expires=False)


def _add_value(digest: int, value: Value, expires: bool) -> int:
    if isinstance(value, bytes | bytearray):
        digest = _chain(_chain(digest, _type(0)), value)
    elif isinstance(value, ListValue):
        digest = _chain(digest, _type(1))
        for element in value:
            digest = _chain(digest, element)
    elif isinstance(value, SetValue):
        digest = _chain(digest, _type(2))
        for member in value:
            digest = _add(digest, member)
    elif isinstance(value, SortedSet):
        digest = _chain(digest, _type(3))
        for score, member in value:
            digest = _add_pair(digest, member, grisu_text(score))
    elif isinstance(value, Stream):
        digest = _chain(digest, _type(6))
        for entry_id, pairs in value.entries():
            digest = _chain(digest, b"%d.%d" % (entry_id >> SEQUENCE_BITS, entry_id & SEQUENCE_MAX))
            for text in pairs:
                digest = _chain(digest, text)
    else:
        digest = _chain(digest, _type(4))
        expiries = value.expiries.at if isinstance(value, ExpiringHash) else ()
        for field, content in value.pairs():
            digest = _add_pair(digest, field, content, expires=field in expiries)
    return _add(digest, _EXPIRES) if expires else digest


def _add_pair(digest: int, name: bytes, content: bytes, *, expires: bool = False) -> int:
    """Add one of several unordered pairs, including whether it has an expiry."""
    pair = _chain(_chain(0, name), content)
    if expires:
        pair = _add(pair, _FIELD_EXPIRES)
    return _add(digest, pair.to_bytes(_SIZE, "big"))


def _type(number: int) -> bytes:
    return number.to_bytes(4, "big")


def _add(digest: int, data: bytes | bytearray) -> int:
    return digest ^ int.from_bytes(sha1(data).digest(), "big")


def _chain(digest: int, data: bytes | bytearray) -> int:
    return int.from_bytes(sha1(_add(digest, data).to_bytes(_SIZE, "big")).digest(), "big")
