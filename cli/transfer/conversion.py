"""Convert a DUMP payload to another server's format, with the node's own reader and writer. No I/O."""

from __future__ import annotations

import struct
from collections.abc import Sequence
from typing import Any

from shoal.cli.transfer.formats import Format, has_field_ttls, has_member_ttls
from shoal.cli.values.fingerprints import FOOTER_BYTES
from shoal.node.persistence import dump_payload
from shoal.node.persistence import rdb_format as rdb
from shoal.node.persistence.rdb_primitives import encode_length, encode_string, seal_parts
from shoal.node.resp.replies import CommandError

_PORTABLE_TYPES = frozenset(
    {rdb.STRING, rdb.LIST, rdb.SET, rdb.HASH, rdb.SORTED_SET, rdb.SET_INTSET, rdb.MODULE}
)
"""All servers since Redis 4.0 encode these alike, and without listpacks."""
_PLAIN_HASHES = (rdb.HASH, rdb.HASH_ZIPLIST, rdb.HASH_LISTPACK)
_PLAIN_ENCODINGS = {
    b"string": rdb.STRING,
    b"list": rdb.LIST,
    b"set": rdb.SET,
    b"hash": rdb.HASH,
    b"zset": rdb.SORTED_SET,
}


def convert(payload: bytes, target: Format, *, has_same_listpacks: bool) -> bytes:
    """Return a payload that the target reads, if there is one. Otherwise the target refuses the result."""
    if len(payload) <= FOOTER_BYTES:
        return payload
    if _is_readable(payload, target) and (has_same_listpacks or payload[0] in _PORTABLE_TYPES):
        return payload
    try:
        if payload[0] not in _PORTABLE_TYPES:
            payload = dump_payload.dump(
                dump_payload.restore(payload),
                for_valkey=target.has_valkey_types,
                pads_listpacks=target.pads_listpacks,
            )
        if payload[0] in _PORTABLE_TYPES:
            payload = dump_payload.seal(dump_payload.checked(payload), target.rdb_version)
    except CommandError:
        pass  # it is damaged, or of a type that only newer servers know
    return payload


def payload_of(type_name: bytes, words: Sequence[bytes]) -> bytes:
    """Build the payload of a string or a collection from what its commands return. Raises ValueError."""
    if type_name == b"string":
        parts = list(map(encode_string, words))
    elif type_name == b"zset":
        pairs = zip(words[::2], words[1::2], strict=True)
        members = [encode_string(member) + struct.pack("<d", float(score)) for member, score in pairs]
        parts = [encode_length(len(members)), *members]
    else:
        length = len(words) // 2 if type_name == b"hash" else len(words)
        parts = [encode_length(length), *map(encode_string, words)]
    return seal_parts([bytes([_PLAIN_ENCODINGS[type_name]]), *parts])


def fields_by_expiry(payload: bytes) -> dict[int, list[tuple[bytes, bytes]]]:
    """Group a hash's fields and values by their expiries, where 0 means none. Any other payload has none."""
    if not (has_field_ttls(payload) or payload[0] in _PLAIN_HASHES):
        return {}
    try:
        value: Any = dump_payload.restore(payload)
    except CommandError:
        return {}
    expiries = value.expiries.at if dump_payload.has_deadlines(value) else {}
    groups: dict[int, list[tuple[bytes, bytes]]] = {}
    for field, content in value.items():
        groups.setdefault(expiries.get(field, 0), []).append((field, content))
    return groups


def _is_readable(payload: bytes, target: Format) -> bool:
    version = int.from_bytes(payload[-FOOTER_BYTES : 2 - FOOTER_BYTES], "little")
    if rdb.is_valkey_version(version):
        return target.has_valkey_types and version == rdb.VALKEY_VERSION_OF_EXPIRING_FIELDS
    return version <= target.rdb_version


def describe(payload: bytes) -> str:
    """Say what a payload holds that some servers lack."""
    match payload[0] if payload else None:
        case rdb.MODULE:
            return "a module's value"
        case rdb.ARRAY:
            return "an array"
        case rdb.STREAM_4 | rdb.STREAM_5:
            return "a stream with idempotent producers or released entries"
        case _ if has_field_ttls(payload):
            return "a hash whose fields expire"
        case _ if has_member_ttls(payload):
            return "a set whose members expire"
    return "a value in a newer format"
