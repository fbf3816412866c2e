"""Encodes and decodes runs of short strings, which are most keys of most datasets.

This is two to three times as fast as handling them one by one. The compiled versions are
`native/rdb_batches.pyx` and `native/rdb_decoding.pyx`.
"""

from __future__ import annotations

from collections.abc import Sequence

from shoal.node.dataset.storage.records import StringBatch
from shoal.node.dataset.types.values import Value
from shoal.node.persistence import rdb_format as rdb
from shoal.node.persistence.rdb_primitives import encode_compressed, encode_string

_ONE_BYTE_LENGTHS = 64
"""A length below this is encoded as one byte. A string of such a length counts as short."""
_MAX_ENTRY_BYTES = 1 + 2 * _ONE_BYTE_LENGTHS
"""The type byte, a short key and a short value."""
_STRING = bytes((rdb.STRING,))
_LENGTHS = [bytes((length,)) for length in range(_ONE_BYTE_LENGTHS)]
_HEADS = [_STRING + length for length in _LENGTHS]


def encode_batch(strings: StringBatch, *, compress: bool) -> bytes:
    """Return the RDB entries of a batch."""
    encode = encode_compressed if compress else encode_string
    entries = [
        _HEADS[len(key)] + key + _LENGTHS[len(value)] + value
        if len(value) < _ONE_BYTE_LENGTHS and len(key) < _ONE_BYTE_LENGTHS
        else _STRING + encode_string(key) + encode(value)
        for key, value in strings.pairs
    ]
    return b"".join(entries)


def decode_batch(data: bytes, position: int) -> tuple[StringBatch, Sequence[Value | None], int]:
    """Read some of the keys that start at a position, possibly none.

    Returns the keys with their short strings, a list with None for each key, and the position after them. In
    that list, the compiled version also returns values other than short strings; see `EntryBatch.values`.
    """
    strings = StringBatch()
    start = position
    while position < len(data) - _MAX_ENTRY_BYTES and data[position] == rdb.STRING:
        key_start = position + 2
        key_end = key_start + data[position + 1]
        if key_end - key_start >= _ONE_BYTE_LENGTHS or data[key_end] >= _ONE_BYTE_LENGTHS:
            break
        position = key_end + 1 + data[key_end]
        strings.pairs.append((data[key_start:key_end], data[key_end + 1 : position]))
    strings.size = position - start
    return strings, [None] * len(strings), position
