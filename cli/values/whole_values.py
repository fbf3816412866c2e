"""Read a whole value in one reply, and convert it to a form that is the same on all servers."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from shoal.cli.network.client import Command
from shoal.cli.network.replies import Reply
from shoal.cli.values.hyperloglogs import canonical_string

_MOST_BYTES = 1 << 20
_MOST_ELEMENTS = 10_000


def _unchanged(reply: Reply) -> object:
    if not isinstance(reply, (bytes, list)):
        raise TypeError("no value")
    return reply


def _string(reply: Reply) -> object:
    if not isinstance(reply, bytes):
        raise TypeError("no string")
    return canonical_string(reply)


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
    """Keep the entries, the last id and the groups. Drop the estimates, and the consumers' idle times."""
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


class TypeReader(NamedTuple):
    """How to read a whole value of one type."""

    length_command: str
    longest: int
    """The length above which a value is read in chunks."""
    command: Callable[[bytes], Command]
    normalize: Callable[[Reply], object] = _unchanged


_READERS = {
    b"string": TypeReader("STRLEN", _MOST_BYTES, lambda key: ("GET", key), _string),
    b"list": TypeReader("LLEN", _MOST_ELEMENTS, lambda key: ("LRANGE", key, 0, -1)),
    b"set": TypeReader("SCARD", _MOST_ELEMENTS, lambda key: ("SMEMBERS", key), _members),
    b"hash": TypeReader("HLEN", _MOST_ELEMENTS, lambda key: ("HGETALL", key), _pairs),
    b"zset": TypeReader("ZCARD", _MOST_ELEMENTS, lambda key: ("ZRANGE", key, 0, -1, "WITHSCORES"), _scores),
    b"array": TypeReader("ARCOUNT", _MOST_ELEMENTS, lambda key: ("ARSCAN", key, 0, (1 << 64) - 2)),
    b"stream": TypeReader(
        "XLEN", _MOST_ELEMENTS, lambda key: ("XINFO", "STREAM", key, "FULL", "COUNT", 0), _stream
    ),
}
WHOLE_TYPES = _READERS.keys() - {b"array"}
"""The types of which `normalize` returns all. An array also has a cursor."""
_ANY_TYPE = TypeReader("EXISTS", 1, lambda key: ("DUMP", key))
"""For the other types, such as a module's."""


def length_command(kind: Reply) -> str:
    """Return the command that counts the elements of a value, given the reply to TYPE."""
    return reader_for(kind).length_command


def has_length(kind: bytes) -> bool:
    """Whether `length_command` tells how large a value of this type is."""
    return kind in _READERS


def reader_for(kind: Reply) -> TypeReader:
    return _READERS.get(kind, _ANY_TYPE) if isinstance(kind, bytes) else _ANY_TYPE
