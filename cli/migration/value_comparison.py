"""Do two nodes hold the same value under a key? Asked when a key on its way is at its target already.

The payloads of DUMP cannot tell. They hold the version of the format and how a value is encoded, and both
differ between Redis 7, Redis 8, Valkey and Shoal for one and the same value. So what clients can read of the
values is compared.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial

from shoal.cli.client import Command, Connection
from shoal.cli.replies import Reply
from shoal.cli.tasks import for_each

_VALUES_AT_ONCE = 64


async def find_differing(first: Connection, second: Connection, keys: Sequence[bytes]) -> list[bytes]:
    """The keys that both nodes hold with different values; keys that only one holds are no conflict.

    DEBUG DIGEST-VALUE spares sending the values, but most servers refuse DEBUG. It tells nothing of a
    stream's consumer groups, so streams are compared in any case.
    """
    digests = [await _digests(node, keys) for node in (first, second)]
    alike = {key for key, mine, theirs in zip(keys, *digests, strict=True) if mine and mine == theirs}
    kinds = await _ask(first, [("TYPE", key) for key in alike])
    alike -= {key for key, kind in zip(alike, kinds, strict=True) if kind == b"stream"}
    doubtful = [key for key in keys if key not in alike]
    differing: list[bytes] = []
    for start in range(0, len(doubtful), _VALUES_AT_ONCE):
        differing += await _compare(first, second, doubtful[start : start + _VALUES_AT_ONCE])
    return differing


async def _digests(node: Connection, keys: Sequence[bytes]) -> Sequence[Reply]:
    """A digest of each value, or None if the node does not tell."""
    if not keys:
        return []
    (reply,) = await node.call_many([("DEBUG", "DIGEST-VALUE", *keys)])
    return reply if isinstance(reply, list) and len(reply) == len(keys) else [None] * len(keys)


async def _compare(first: Connection, second: Connection, keys: Sequence[bytes]) -> list[bytes]:
    """The keys with different values, found by reading them."""
    both = [first, second]
    outlines = await for_each(both, lambda node: _outlines(node, keys))
    present = [
        (key, mine, theirs)
        for key, mine, theirs in zip(keys, *outlines, strict=True)
        if b"none" not in (mine[0], theirs[0])
    ]
    alike = [(key, mine[0]) for key, mine, theirs in present if mine == theirs]
    contents = await for_each(both, lambda node: _contents(node, alike))
    equal = {key for (key, _), mine, theirs in zip(alike, *contents, strict=True) if mine == theirs}
    for key, kind in alike:
        if kind == b"hash" and key in equal:
            deadlines = await for_each(both, partial(_deadlines, key=key))
            if deadlines[0] != deadlines[1]:
                equal.remove(key)
    return [key for key, _, _ in present if key not in equal]


async def _outlines(node: Connection, keys: Sequence[bytes]) -> list[tuple[Reply, bool]]:
    """The type of each value, and whether it expires."""
    replies = await _ask(node, [command for key in keys for command in (("TYPE", key), ("PTTL", key))])
    return [(kind, expiry == -1) for kind, expiry in zip(replies[::2], replies[1::2], strict=True)]


async def _contents(node: Connection, keys: Sequence[tuple[bytes, Reply]]) -> list[object]:
    """What clients read, in a form that is equal for equal values. What makes no sense equals nothing."""
    replies = await _ask(node, [_reading(key, kind) for key, kind in keys])
    contents: list[object] = []
    for (_, kind), reply in zip(keys, replies, strict=True):
        try:
            contents.append(_SHAPES[kind](reply) if kind in _SHAPES else _whole(reply))
        except (KeyError, TypeError, ValueError):
            contents.append(object())
    return contents


async def _deadlines(node: Connection, key: bytes) -> dict[Reply, Reply]:
    """When fields of a hash expire. Servers that do not know the command have no such fields."""
    (names,) = await _ask(node, [("HKEYS", key)])
    fields = [name for name in names if isinstance(name, bytes)] if isinstance(names, list) else []
    (times,) = await _ask(node, [("HPEXPIRETIME", key, "FIELDS", len(fields), *fields)])
    known = zip(fields, times, strict=False) if isinstance(times, list) else ()
    return {field: time for field, time in known if time != -1}


async def _ask(node: Connection, commands: Sequence[Command]) -> list[Reply]:
    """Replies to commands about keys whose slot may be on its way: ASKING makes either end answer."""
    asked: list[Command] = []
    for command in commands:
        asked += [("ASKING",), command]
    return (await node.call_many(asked))[1::2]


def _reading(key: bytes, kind: Reply) -> Command:
    """What reads a whole value. Of types we do not know, such as a module's, there is only the payload."""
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


def _whole(reply: Reply) -> object:
    """As it is, unless it is an error."""
    if not isinstance(reply, (bytes, list)):
        raise TypeError("no value")
    return reply


def _members(reply: Reply) -> object:
    """In no order."""
    return sorted(_texts(reply))


def _pairs(reply: Reply) -> dict[bytes, bytes]:
    texts = _texts(reply)
    return dict(zip(texts[::2], texts[1::2], strict=True))


def _scores(reply: Reply) -> object:
    """As numbers: servers write one and the same score with more or fewer digits."""
    return {member: float(score) for member, score in _pairs(reply).items()}


def _texts(reply: Reply) -> list[bytes]:
    """An array of nothing but strings."""
    texts = [item for item in reply if isinstance(item, bytes)] if isinstance(reply, list) else []
    if not isinstance(reply, list) or len(texts) != len(reply):
        raise TypeError("not an array of strings")
    return texts


def _stream(reply: Reply) -> object:
    """Entries, the last id, and how far each group is. What is left out are estimates and idle times."""
    facts = _fields(reply)
    return facts[b"entries"], facts[b"last-generated-id"], [_group(each) for each in _items(facts[b"groups"])]


def _group(reply: Reply) -> object:
    facts = _fields(reply)
    consumers = [_fields(each)[b"name"] for each in _items(facts[b"consumers"])]
    pending = facts[b"pel"] if b"pel" in facts else facts[b"pending"]
    return facts[b"name"], facts[b"last-delivered-id"], pending, consumers


def _fields(reply: Reply) -> dict[bytes, Reply]:
    """An array of names, each followed by its value."""
    items = _items(reply)
    return {
        name: value for name, value in zip(items[::2], items[1::2], strict=True) if isinstance(name, bytes)
    }


def _items(reply: Reply) -> list[Reply]:
    if not isinstance(reply, list):
        raise TypeError("not an array")
    return reply


_SHAPES: dict[Reply, Callable[[Reply], object]] = {
    b"set": _members,
    b"hash": _pairs,
    b"zset": _scores,
    b"stream": _stream,
}
