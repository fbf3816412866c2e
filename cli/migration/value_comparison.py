"""Compare a key's value on two nodes, after MIGRATE finds that the key exists on the target.

DUMP payloads cannot be compared. They include the format version and the encoding, which differ between Redis
7, Redis 8, Valkey and Shoal for the same value. So we compare what clients can read.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial

from shoal.cli.errors import ReplyError
from shoal.cli.network.client import Client, Command
from shoal.cli.network.replies import Limits, Reply
from shoal.cli.tasks import for_each

_VALUES_AT_ONCE = 64
_LIMITS = Limits()
_LENGTHS = {
    b"string": ("STRLEN", _LIMITS.bulk),
    b"list": ("LLEN", _LIMITS.elements),
    b"set": ("SCARD", _LIMITS.elements),
    b"hash": ("HLEN", _LIMITS.elements // 2),
    b"zset": ("ZCARD", _LIMITS.elements // 2),
    b"stream": ("XLEN", _LIMITS.elements // 5),
}
"""For each type, the command that returns the length, and the length above which no value fits in a reply."""


async def find_differing(first: Client, second: Client, keys: Sequence[bytes]) -> list[bytes]:
    """Return the keys that exist on both nodes with different values."""
    return [key for key, is_equal in (await compare_values(first, second, keys)).items() if not is_equal]


async def compare_values(first: Client, second: Client, keys: Sequence[bytes]) -> dict[bytes, bool]:
    """Return whether each key has the same value on both nodes. Keys on only one node are left out.

    DEBUG DIGEST-VALUE avoids transferring the values, but most servers refuse DEBUG. The digest ignores
    consumer groups, so streams are always read in full.
    """
    digests = [await _digests(node, keys) for node in (first, second)]
    alike = {key for key, mine, theirs in zip(keys, *digests, strict=True) if mine and mine == theirs}
    kinds = await call_asking(first, [("TYPE", key) for key in alike])
    alike -= {key for key, kind in zip(alike, kinds, strict=True) if kind == b"stream"}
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
    """Compare the values by reading them. Those that are too long to read count as different."""
    both = [first, second]
    metadata = await for_each(both, lambda node: _metadata(node, keys))
    present = [
        (key, mine, theirs)
        for key, mine, theirs in zip(keys, *metadata, strict=True)
        if not (_is_missing(mine[0]) or _is_missing(theirs[0]))
    ]
    alike = [(key, mine[0]) for key, mine, theirs in present if mine == theirs]
    lengths = await for_each(both, lambda node: _lengths(node, alike))
    alike = [
        each
        for each, mine, theirs in zip(alike, *lengths, strict=True)
        if mine is not None and mine == theirs
    ]
    contents = await for_each(both, lambda node: _contents(node, alike))
    equal = {key for (key, _), mine, theirs in zip(alike, *contents, strict=True) if mine == theirs}
    for key, kind in alike:
        if kind == b"hash" and key in equal:
            expiries = await for_each(both, partial(_field_expiries, key=key))
            if expiries[0] != expiries[1]:
                equal.remove(key)
    return {key: key in equal for key, _, _ in present}


def _is_missing(kind: Reply) -> bool:
    """The source redirects for the keys of the batch that did move."""
    return kind == b"none" or (isinstance(kind, ReplyError) and kind.code == "ASK")


async def _metadata(node: Client, keys: Sequence[bytes]) -> list[tuple[Reply, bool]]:
    """Return each key's type, and whether it has no expiry."""
    replies = await call_asking(node, [command for key in keys for command in (("TYPE", key), ("PTTL", key))])
    return [(kind, expiry == -1) for kind, expiry in zip(replies[::2], replies[1::2], strict=True)]


async def _lengths(node: Client, keys: Sequence[tuple[bytes, Reply]]) -> list[int | None]:
    """Return each value's length, or None if it is too long. The length of an unknown type is 1."""
    queries = [
        (key, *_LENGTHS.get(kind if isinstance(kind, bytes) else b"", ("EXISTS", 1))) for key, kind in keys
    ]
    replies = await call_asking(node, [(command, key) for key, command, _ in queries])
    return [
        reply if isinstance(reply, int) and reply <= longest else None
        for reply, (_, _, longest) in zip(replies, queries, strict=True)
    ]


async def _contents(node: Client, keys: Sequence[tuple[bytes, Reply]]) -> list[object]:
    """Read the values in a canonical form. A malformed reply compares unequal to everything."""
    replies = await call_asking(node, [_read_command(key, kind) for key, kind in keys])
    contents: list[object] = []
    for (_, kind), reply in zip(keys, replies, strict=True):
        try:
            contents.append(_NORMALIZERS[kind](reply) if kind in _NORMALIZERS else _unchanged(reply))
        except (KeyError, TypeError, ValueError):
            contents.append(object())
    return contents


async def _field_expiries(node: Client, key: bytes) -> dict[Reply, Reply]:
    """Return the expiry of each hash field that has one. A server without HPEXPIRETIME has none."""
    (names,) = await call_asking(node, [("HKEYS", key)])
    fields = [name for name in names if isinstance(name, bytes)] if isinstance(names, list) else []
    (times,) = await call_asking(node, [("HPEXPIRETIME", key, "FIELDS", len(fields), *fields)])
    known = zip(fields, times, strict=False) if isinstance(times, list) else ()
    return {field: time for field, time in known if time != -1}


async def call_asking(node: Client, commands: Sequence[Command]) -> list[Reply]:
    """Send each command after ASKING, so that either end of an open slot serves it."""
    asked: list[Command] = []
    for command in commands:
        asked += [("ASKING",), command]
    return (await node.call_many(asked))[1::2]


def _read_command(key: bytes, kind: Reply) -> Command:
    """The command that reads a whole value. Unknown types, such as a module's, fall back to DUMP."""
    match kind:
        case b"string":
            return ("GET", key)
        case b"list":
            return ("LRANGE", key, 0, -1)
        case b"set":
            return ("SMEMBERS", key)
        case b"hash":
            return ("HGETALL", key)
        case b"zset":
            return ("ZRANGE", key, 0, -1, "WITHSCORES")
        case b"stream":
            return ("XINFO", "STREAM", key, "FULL", "COUNT", 0)
        case _:
            return ("DUMP", key)


def _unchanged(reply: Reply) -> object:
    if not isinstance(reply, (bytes, list)):
        raise TypeError("no value")
    return reply


def _members(reply: Reply) -> object:
    return sorted(_texts(reply))


def _pairs(reply: Reply) -> dict[bytes, bytes]:
    texts = _texts(reply)
    return dict(zip(texts[::2], texts[1::2], strict=True))


def _scores(reply: Reply) -> object:
    """Parse the scores, because servers format the same score with different numbers of digits."""
    return {member: float(score) for member, score in _pairs(reply).items()}


def _texts(reply: Reply) -> list[bytes]:
    texts = [item for item in reply if isinstance(item, bytes)] if isinstance(reply, list) else []
    if not isinstance(reply, list) or len(texts) != len(reply):
        raise TypeError("not an array of strings")
    return texts


def _stream(reply: Reply) -> object:
    """Keep the entries, the last id and each group's position. Drop estimates and idle times."""
    facts = _fields(reply)
    return facts[b"entries"], facts[b"last-generated-id"], [_group(each) for each in _items(facts[b"groups"])]


def _group(reply: Reply) -> object:
    facts = _fields(reply)
    consumers = [_fields(each)[b"name"] for each in _items(facts[b"consumers"])]
    pending = facts[b"pel"] if b"pel" in facts else facts[b"pending"]
    return facts[b"name"], facts[b"last-delivered-id"], pending, consumers


def _fields(reply: Reply) -> dict[bytes, Reply]:
    """Convert a flat array of names and values to a dict."""
    items = _items(reply)
    return {
        name: value for name, value in zip(items[::2], items[1::2], strict=True) if isinstance(name, bytes)
    }


def _items(reply: Reply) -> list[Reply]:
    if not isinstance(reply, list):
        raise TypeError("not an array")
    return reply


_NORMALIZERS: dict[Reply, Callable[[Reply], object]] = {
    b"set": _members,
    b"hash": _pairs,
    b"zset": _scores,
    b"stream": _stream,
}
