"""Order-independent digests that show whether two servers hold the same data.

They match DEBUG DIGEST and DEBUG DIGEST-VALUE of Redis 8.0 and Valkey 8.1. (Redis 7.0 formats scores with 17
digits, so it differs for a score such as 0.1.)
"""

from __future__ import annotations

from hashlib import sha1

from shoal.node.dataset.algorithms.digests import DIGEST_BYTES, add, add_digest, chain
from shoal.node.dataset.database import Database
from shoal.node.dataset.keyspace import Keyspace
from shoal.node.dataset.types.values import Value, type_of

from_bytes = int.from_bytes

_STRING = from_bytes(sha1(bytes(4)).digest())
"""The hash of the type number of strings."""
_EXPIRES = b"!!expire!!"


def keyspace_digest(keyspace: Keyspace) -> bytes:
    """Return the digest of all databases, including expired keys. An empty dataset gives zeros."""
    digest = 0
    for database in keyspace.databases:
        if not len(database):
            continue
        digest = chain(digest, database.index.to_bytes(4, "big"))
        for key in database.keys():  # noqa: SIM118 (no dict)
            value = database.stored(key)
            assert value is not None
            expires = database.expiry(key) is not None
            if type(value) is bytes and not expires:
                entry = _string_entry(key, value)
            else:
                entry = _add_value(chain(0, key), value, expires)
            digest = add_digest(digest, entry)
    return digest.to_bytes(DIGEST_BYTES, "big")


def _string_entry(key: bytes, value: bytes) -> int:
    """Compute `_add_value(chain(0, key), value, False)` inline. Most keys are strings without an expiry."""
    digest = from_bytes(sha1(sha1(key).digest()).digest()) ^ _STRING
    digest = from_bytes(sha1(digest.to_bytes(DIGEST_BYTES)).digest()) ^ from_bytes(sha1(value).digest())
    return from_bytes(sha1(digest.to_bytes(DIGEST_BYTES)).digest())


def value_digest(database: Database, key: bytes) -> bytes:
    """Return the digest of a key's value and whether it has an expiry. A missing key gives zeros."""
    value = database.peek(key)
    if value is None:
        return bytes(DIGEST_BYTES)
    return _add_value(0, value, database.expiry(key) is not None).to_bytes(DIGEST_BYTES, "big")


def contents_digest(value: Value) -> int:
    """Return a digest of the value's contents that does not depend on how they are stored."""
    return _add_value(0, value, expires=False)


def _add_value(digest: int, value: Value, expires: bool) -> int:
    """Mix a value's type, its contents and whether it expires into a digest."""
    value_type = type_of(value)
    digest = value_type.digest(chain(digest, value_type.number.to_bytes(4)), value)
    return add(digest, _EXPIRES) if expires else digest
