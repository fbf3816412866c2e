"""Hash a value of any type by what clients can read of it, in chunks where its commands allow that."""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable
from hashlib import sha256
from typing import Any

from shoal.cli.errors import ReplyError
from shoal.cli.network.asking import KeyClient
from shoal.cli.network.client import Argument
from shoal.cli.values.chunks import CHUNKED_TYPES, next_count, read_digest
from shoal.cli.values.fingerprints import CHUNKED, payload_digest
from shoal.support.error_texts import KnownError

STREAM = b"stream"
DOCUMENT = b"ReJSON-RL"
_LAST_INDEX = (1 << 64) - 2
_LAST_STREAM_ID = b"18446744073709551615-18446744073709551615"
_LAST_TIMESTAMP = (1 << 63) - 1
_FIRST_COUNT = 8
_VECTORS_AT_ONCE = 100


async def read_chunked_digest(link: KeyClient, key: bytes) -> str:
    """Return the digest of a value that commands can copy, for its fingerprint. It is empty for any other."""
    type_name = await link.call("TYPE", key)
    if isinstance(type_name, bytes) and type_name in (STREAM, DOCUMENT):
        return CHUNKED + await read_any_digest(link, key, type_name)
    return await read_digest(link, key)


async def read_any_digest(link: KeyClient, key: bytes, type_name: bytes, *, is_exact: bool = False) -> str:
    """Return a digest that is the same for equal values on all servers. Raises ReplyError.

    With `is_exact`, a module's value is hashed by its payload, which also has what no command shows.
    """
    if type_name in CHUNKED_TYPES:
        return await read_digest(link, key)
    value = _ValueHasher(link, key)
    readers = _CORE_READERS if is_exact else _CORE_READERS | _MODULE_READERS
    try:
        await readers.get(type_name, _read_payload)(value)
    except (AttributeError, LookupError, RecursionError, TypeError, ValueError) as problem:
        raise ReplyError("something other than a value of that type") from problem
    return value.digest.hexdigest()


class _ValueHasher:
    """Reads one key. Replies are untyped here: `read_any_digest` reports those of another shape."""

    def __init__(self, link: KeyClient, key: bytes) -> None:
        self.link = link
        self.key = key
        self.digest = sha256()
        self.count = _FIRST_COUNT
        """How many elements to ask for next."""

    async def call(self, name: str, *arguments: Argument) -> Any:
        return await self.link.call(*name.split(), self.key, *arguments)

    def add(self, *facts: object) -> None:
        self.digest.update(repr(facts).encode())

    def add_chunk(self, elements: list[Any]) -> None:
        encoded = "".join(map(repr, elements)).encode()
        self.digest.update(encoded)
        self.count = next_count(self.count, len(encoded))


async def _read_stream(value: _ValueHasher) -> None:
    """Read the entries, the last ID, and each group with its consumers and pending entries."""
    start = b"-"
    while start and (entries := await value.call("XRANGE", start, "+", "COUNT", value.count)):
        value.add_chunk(entries)
        start = _after(entries[-1][0])
    value.add(_fields(await value.call("XINFO STREAM"))[b"last-generated-id"])
    groups = {group[b"name"]: group for group in map(_fields, await value.call("XINFO GROUPS"))}
    for name, group in sorted(groups.items()):
        consumers = [_fields(each)[b"name"] for each in await value.call("XINFO CONSUMERS", name)]
        value.add(name, group[b"last-delivered-id"], sorted(consumers))
        start = b"-"
        while start and (pending := await value.call("XPENDING", name, start, "+", value.count)):
            value.add_chunk([(entry, consumer, deliveries) for entry, consumer, _, deliveries in pending])
            start = _after(pending[-1][0])


def _after(entry_id: bytes) -> bytes:
    """Return the start of the range after a stream's ID. It is empty if no ID can follow."""
    return b"" if entry_id == _LAST_STREAM_ID else b"(" + entry_id


async def _read_array(value: _ValueHasher) -> None:
    value.add(await value.call("ARNEXT"))
    start = 0
    while start <= _LAST_INDEX and (
        pairs := await value.call("ARSCAN", start, _LAST_INDEX, "LIMIT", value.count)
    ):
        value.add_chunk(pairs)
        start = int(pairs[-1][0]) + 1


async def _read_json(value: _ValueHasher) -> None:
    value.add(json.dumps(json.loads(await value.call("JSON.GET")), sort_keys=True))


async def _read_time_series(value: _ValueHasher) -> None:
    info = _fields(await value.call("TS.INFO"))
    value.add(info[b"retentionTime"], sorted(info[b"labels"]), sorted(info[b"rules"]))
    # Before Redis 8, the default policy is nil, and the limits of IGNORE may be missing.
    value.add(info.get(b"duplicatePolicy") or b"block")
    value.add(info.get(b"ignoreMaxTimeDiff", 0), float(info.get(b"ignoreMaxValDiff", 0)))
    start = 0
    while start <= _LAST_TIMESTAMP and (
        samples := await value.call("TS.RANGE", start, "+", "COUNT", value.count)
    ):
        value.add_chunk([(time, float(number)) for time, number in samples])
        start = samples[-1][0] + 1


async def _read_vector_set(value: _ValueHasher) -> None:
    """Read the elements with their vectors and attributes. The graph is random, so it is left out."""
    start = b"-"
    try:
        while names := await value.call("VRANGE", start, "+", _VECTORS_AT_ONCE):
            await _read_vectors(value, names)
            start = b"(" + names[-1]
    except ReplyError as error:
        if not KnownError.UNKNOWN_COMMAND.matches(error):  # before Redis 8.4
            raise
        names = sorted(await value.call("VRANDMEMBER", await value.call("VCARD")))
        for first in range(0, len(names), _VECTORS_AT_ONCE):
            await _read_vectors(value, names[first : first + _VECTORS_AT_ONCE])


async def _read_vectors(value: _ValueHasher, names: list[bytes]) -> None:
    commands = [(command, value.key, name) for name in names for command in ("VEMB", "VGETATTR")]
    replies: list[Any] = await value.link.call_many(commands)
    for reply in replies:
        if isinstance(reply, ReplyError):
            raise reply
    for name, vector, attributes in zip(names, replies[::2], replies[1::2], strict=True):
        value.add(name, list(map(float, vector)), attributes)


async def _read_top_k(value: _ValueHasher) -> None:
    """Read the parameters and the leading items. The payload of Redis has memory addresses in it."""
    info = _fields(await value.call("TOPK.INFO"))
    value.add(info[b"k"], info[b"width"], info[b"depth"], float(info[b"decay"]))
    counts = _fields(await value.call("TOPK.LIST", "WITHCOUNT"))
    # After a restore, Redis lists the empty string as nil.
    value.add(sorted((item or b"", count) for item, count in counts.items()))


async def _read_payload(value: _ValueHasher) -> None:
    """Read a filter, a sketch or an unknown module's value. Only DUMP shows all of it."""
    from shoal.cli.values.module_payloads import module_digest  # it loads slowly

    payload = await value.call("DUMP")
    value.add(module_digest(payload) or payload_digest(payload))


def _fields(reply: list[Any]) -> dict[bytes, Any]:
    return dict(zip(reply[::2], reply[1::2], strict=True))


_Readers = dict[bytes, Callable[[_ValueHasher], Awaitable[None]]]
_CORE_READERS: _Readers = {
    STREAM: _read_stream,
    b"array": _read_array,
}
_MODULE_READERS: _Readers = {
    DOCUMENT: _read_json,
    b"TSDB-TYPE": _read_time_series,
    b"TopK-TYPE": _read_top_k,
    b"vectorset": _read_vector_set,
}
