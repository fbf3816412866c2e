"""Compare a key's value on two nodes, after a move or a copy finds that the key exists on the target.

DUMP payloads cannot be compared. They include the format version and the encoding, which differ between Redis
7, Redis 8, Valkey and Shoal for the same value. So we compare what clients can read.
"""

from __future__ import annotations

from collections.abc import Sequence

from shoal.cli.errors import ReplyError
from shoal.cli.network.client import Client, Command
from shoal.cli.network.replies import Reply
from shoal.cli.values.whole_values import length_command, reader_for

_VALUES_AT_ONCE = 64
_FULLY_DIGESTED = (b"string", b"list", b"set", b"zset")
"""The types whose DEBUG DIGEST-VALUE covers the whole value.

It omits a stream's groups, an array's cursor and the times at which a hash's fields expire. Redis gives all
values of a module's type the same digest, unless the module computes one.
"""


async def find_differing(first: Client, second: Client, keys: Sequence[bytes]) -> list[bytes]:
    """Return the keys that exist on both nodes with different values."""
    return [key for key, is_equal in (await compare_values(first, second, keys)).items() if not is_equal]


async def compare_values(first: Client, second: Client, keys: Sequence[bytes]) -> dict[bytes, bool]:
    """Return whether each key has the same value on both nodes. Keys on only one node are left out.

    DEBUG DIGEST-VALUE avoids transferring some of the values, but most servers refuse DEBUG. The other types
    are not even offered to it, because Redis may never finish the digest of a sparse array.
    """
    kinds = [await call_asking(node, [("TYPE", key) for key in keys]) for node in (first, second)]
    plain = [
        key
        for key, mine, theirs in zip(keys, *kinds, strict=True)
        if mine == theirs and mine in _FULLY_DIGESTED
    ]
    digests = [await _digests(node, plain) for node in (first, second)]
    alike = {key for key, mine, theirs in zip(plain, *digests, strict=True) if mine and mine == theirs}
    doubtful = [key for key in keys if key not in alike]
    outcomes = {key: True for key in keys if key in alike}
    for start in range(0, len(doubtful), _VALUES_AT_ONCE):
        outcomes |= await _compare(first, second, doubtful[start : start + _VALUES_AT_ONCE])
    return outcomes


async def _digests(node: Client, keys: Sequence[bytes]) -> Sequence[Reply]:
    """Return each value's digest, or None for each if the node refuses."""
    if not keys:
        return []
    (reply,) = await node.call_many([("DEBUG", "DIGEST-VALUE", *keys)])
    return reply if isinstance(reply, list) and len(reply) == len(keys) else [None] * len(keys)


async def _compare(first: Client, second: Client, keys: Sequence[bytes]) -> dict[bytes, bool]:
    """Compare the values by reading them. Those that are too long to read count as different.

    The nodes are asked in turn. Otherwise, the loss of one would cancel the other's call and break its link.
    """
    both = [first, second]
    metadata = [await _metadata(node, keys) for node in both]
    present = [
        (key, mine, theirs)
        for key, mine, theirs in zip(keys, *metadata, strict=True)
        if not (_is_missing(mine[0]) or _is_missing(theirs[0]))
    ]
    alike = [(key, mine[0]) for key, mine, theirs in present if mine == theirs]
    lengths = [await _lengths(node, alike) for node in both]
    alike = [
        each
        for each, mine, theirs in zip(alike, *lengths, strict=True)
        if mine is not None and mine == theirs
    ]
    contents = [await _contents(node, alike) for node in both]
    equal = {key for (key, _), mine, theirs in zip(alike, *contents, strict=True) if mine == theirs}
    for key, kind in alike:
        if kind in (b"hash", b"array") and key in equal:
            read_details = _field_expiries if kind == b"hash" else _cursor
            details = [await read_details(node, key) for node in both]
            if details[0] != details[1]:
                equal.remove(key)
    return {key: key in equal for key, _, _ in present}


def _is_missing(kind: Reply) -> bool:
    """Whether a reply to TYPE means that the node lacks the key.

    The source redirects for the keys of the batch that did move.
    """
    return kind == b"none" or (isinstance(kind, ReplyError) and kind.code == "ASK")


async def _metadata(node: Client, keys: Sequence[bytes]) -> list[tuple[Reply, bool]]:
    """Return each key's type, and whether it has no expiry."""
    replies = await call_asking(node, [command for key in keys for command in (("TYPE", key), ("PTTL", key))])
    return [(kind, expiry == -1) for kind, expiry in zip(replies[::2], replies[1::2], strict=True)]


async def _lengths(node: Client, keys: Sequence[tuple[bytes, Reply]]) -> list[int | None]:
    """Return each value's length, or None if it is too long. The length of an unknown type is 1."""
    replies = await call_asking(node, [(length_command(kind), key) for key, kind in keys])
    return [
        reply if isinstance(reply, int) and reply <= reader_for(kind).longest else None
        for reply, (_, kind) in zip(replies, keys, strict=True)
    ]


async def _contents(node: Client, keys: Sequence[tuple[bytes, Reply]]) -> list[object]:
    """Read the values in a canonical form. A malformed reply compares unequal to everything."""
    replies = await call_asking(node, [reader_for(kind).command(key) for key, kind in keys])
    contents: list[object] = []
    for (_, kind), reply in zip(keys, replies, strict=True):
        try:
            contents.append(reader_for(kind).normalize(reply))
        except (KeyError, TypeError, ValueError):
            contents.append(object())
    return contents


async def _field_expiries(node: Client, key: bytes) -> object:
    """Return the expiry of each hash field that has one. A server without HPEXPIRETIME has none."""
    (names,) = await call_asking(node, [("HKEYS", key)])
    fields = [name for name in names if isinstance(name, bytes)] if isinstance(names, list) else []
    (times,) = await call_asking(node, [("HPEXPIRETIME", key, "FIELDS", len(fields), *fields)])
    known = zip(fields, times, strict=False) if isinstance(times, list) else ()
    return {field: time for field, time in known if time != -1}


async def _cursor(node: Client, key: bytes) -> object:
    return await call_asking(node, [("ARNEXT", key)])


async def call_asking(node: Client, commands: Sequence[Command]) -> list[Reply]:
    """Send each command after ASKING, so that either end of an open slot serves it."""
    asked: list[Command] = []
    for command in commands:
        asked += [("ASKING",), command]
    return (await node.call_many(asked))[1::2]
