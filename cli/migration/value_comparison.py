"""Compare a key's value on two nodes, after a move or a copy finds that the key exists on the target.

The caller drops one of two equal values. So whatever cannot be read counts as different.

DUMP payloads of the core types cannot be compared. They include the format version and the encoding, which
differ between Redis 7, Redis 8, Valkey and Shoal for the same value. DEBUG DIGEST-VALUE omits too much: a
stream's groups, the times at which fields expire, and on Redis all of a module's value. So we compare what
clients can read.
"""

from __future__ import annotations

from collections.abc import Sequence

from shoal.cli.errors import ReplyError
from shoal.cli.network.asking import AskingClient
from shoal.cli.network.client import Client, Command
from shoal.cli.network.replies import Reply
from shoal.cli.values.digests import read_any_digest
from shoal.cli.values.whole_values import has_length, length_command, reader_for
from shoal.support.error_texts import KnownError

_VALUES_AT_ONCE = 64

_Types = dict[bytes, bytes]
"""Keys, each with its reply to TYPE."""


async def find_differing(first: Client, second: Client, keys: Sequence[bytes]) -> list[bytes]:
    """Return the keys that exist on both nodes with different values."""
    return [key for key, is_equal in (await compare_values(first, second, keys)).items() if not is_equal]


async def compare_values(first: Client, second: Client, keys: Sequence[bytes]) -> dict[bytes, bool]:
    """Return whether each key has the same value on both nodes. Keys on only one node are left out.

    The nodes are asked in turn. Otherwise, the loss of one would cancel the other's call and break its link.
    """
    first.accept_large_replies()
    second.accept_large_replies()
    outcomes: dict[bytes, bool] = {}
    for start in range(0, len(keys), _VALUES_AT_ONCE):
        present, alike = await _compare_metadata(first, second, keys[start : start + _VALUES_AT_ONCE])
        short, long = await _compare_lengths(first, second, alike)
        equal = await _equal_in_chunks(first, second, long)
        for batch in _batches(short):
            equal |= await _equal_as_a_whole(first, second, batch)
        # A key that has expired between two reads looks different, but is not a conflict.
        differing, _ = await _compare_metadata(first, second, [key for key in present if key not in equal])
        outcomes |= {key: key in equal for key in present if key in equal or key in differing}
    return outcomes


async def _compare_metadata(
    first: Client, second: Client, keys: Sequence[bytes]
) -> tuple[list[bytes], _Types]:
    """Return the keys that both nodes have, and those of them that agree in type and in having an expiry."""
    in_first = await _metadata(first, keys)
    in_second = await _metadata(second, keys)
    present = []
    alike = {}
    for key, (kind, ttl), (other_kind, other_ttl) in zip(keys, in_first, in_second, strict=True):
        if _is_missing(kind) or _is_missing(other_kind):
            continue
        present.append(key)
        if not (isinstance(kind, bytes) and isinstance(ttl, int) and isinstance(other_ttl, int)):
            continue
        if kind == other_kind and (ttl == -1) == (other_ttl == -1):
            alike[key] = kind
    return present, alike


async def _metadata(node: Client, keys: Sequence[bytes]) -> list[tuple[Reply, Reply]]:
    """Return each key's replies to TYPE and PTTL."""
    replies = await call_asking(node, [command for key in keys for command in (("TYPE", key), ("PTTL", key))])
    return list(zip(replies[::2], replies[1::2], strict=True))


def _is_missing(kind: Reply) -> bool:
    """Whether a reply to TYPE means that the node lacks the key.

    The source redirects for the keys of the batch that did move.
    """
    return kind == b"none" or (isinstance(kind, ReplyError) and kind.code == "ASK")


async def _compare_lengths(first: Client, second: Client, types: _Types) -> tuple[_Types, _Types]:
    """Return the keys whose values are equally long: those to read whole, and those to read in chunks."""
    commands = [(length_command(kind), key) for key, kind in types.items()]
    in_first = await call_asking(first, commands)
    in_second = await call_asking(second, commands)
    short = {}
    long = {}
    for (key, kind), length, other_length in zip(types.items(), in_first, in_second, strict=True):
        if not isinstance(length, int) or length != other_length:
            continue
        if length <= reader_for(kind).longest:
            short[key] = kind
        else:
            long[key] = kind
    return short, long


def _batches(types: _Types) -> list[_Types]:
    """Group the keys for pipelines. A value of unknown size, such as a module's, is read alone."""
    measured = {key: kind for key, kind in types.items() if has_length(kind)}
    alone = [{key: kind} for key, kind in types.items() if key not in measured]
    return [measured, *alone]


async def _equal_as_a_whole(first: Client, second: Client, types: _Types) -> set[bytes]:
    """Return the keys with equal values. Each value is read in one reply."""
    in_first = await _contents(first, types)
    in_second = await _contents(second, types)
    equal = set()
    for (key, kind), mine, theirs in zip(types.items(), in_first, in_second, strict=True):
        if mine == theirs and await _details(first, key, kind) == await _details(second, key, kind):
            equal.add(key)
    return equal


async def _equal_in_chunks(first: Client, second: Client, types: _Types) -> set[bytes]:
    """Return the keys with equal values. Each value is read in chunks, and only its digest is kept."""
    equal = set()
    for key, kind in types.items():
        try:
            mine = await read_any_digest(AskingClient(first), key, kind)
            theirs = await read_any_digest(AskingClient(second), key, kind)
        except ReplyError:
            continue
        if mine and mine == theirs:
            equal.add(key)
    return equal


async def _contents(node: Client, types: _Types) -> list[object]:
    """Read the values in a canonical form."""
    replies = await call_asking(node, [reader_for(kind).command(key) for key, kind in types.items()])
    contents: list[object] = []
    for kind, reply in zip(types.values(), replies, strict=True):
        try:
            contents.append(reader_for(kind).normalize(reply))
        except (KeyError, TypeError, ValueError):
            contents.append(_unreadable())
    return contents


async def _details(node: Client, key: bytes, kind: bytes) -> object:
    """Read the part of a value that `_contents` omits: the expiries of fields, or an array's cursor."""
    if kind == b"hash":
        return await _field_expiries(node, key)
    if kind == b"array":
        (cursor,) = await call_asking(node, [("ARNEXT", key)])
        return _unreadable() if isinstance(cursor, ReplyError) else cursor
    return None


async def _field_expiries(node: Client, key: bytes) -> object:
    """Return the expiry of each hash field that has one. A server without HPEXPIRETIME has none."""
    (names,) = await call_asking(node, [("HKEYS", key)])
    if not isinstance(names, list):
        return _unreadable()
    fields = [name for name in names if isinstance(name, bytes)]
    (times,) = await call_asking(node, [("HPEXPIRETIME", key, "FIELDS", len(fields), *fields)])
    if isinstance(times, ReplyError) and KnownError.UNKNOWN_COMMAND.matches(times):
        return {}
    if not isinstance(times, list) or len(times) != len(fields):
        return _unreadable()
    return {field: time for field, time in zip(fields, times, strict=True) if time != -1}


def _unreadable() -> object:
    """Return a stand-in for a value that could not be read. It is unequal to everything."""
    return object()


async def call_asking(node: Client, commands: Sequence[Command]) -> list[Reply]:
    """Send each command after ASKING, so that either end of an open slot serves it."""
    asked: list[Command] = []
    for command in commands:
        asked += [("ASKING",), command]
    return (await node.call_many(asked))[1::2]
