"""The values that commands return, before they become RESP2 or RESP3 bytes.

A reply is a plain Python value wherever one fits: `bytes` is a bulk string, `int` an integer, `None`
the null, `list` an array, `dict` a map, `set`-like replies a `SetReply`, `float` a double, `bool` a boolean.
The small classes here cover the remaining RESP types. Only `writer.py` turns them
into bytes, so a command never knows which protocol its client speaks.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import TypeAlias

from shoal.node.resp.bulk_strings import unframe
from shoal.support.lazy_dataclasses import dataclass


class Status(bytes):
    """A simple string, such as `+OK`. It must hold neither CR nor LF."""

    __slots__ = ()


class BulkStrings(list[bytes]):
    """An array of bulk strings only. Faster to encode than a `list`, whose types must be checked."""

    __slots__ = ()


class BulkPairs(list[bytes]):
    """Alternating fields and values as bulk strings: a map in RESP3, a flat array in RESP2."""

    __slots__ = ()


class FramedBulkStrings:
    """An array of bulk strings that are already encoded. Each part holds one or more."""

    __slots__ = ("count", "parts")

    def __init__(self, count: int, parts: list[bytes]) -> None:
        self.count = count
        self.parts = parts

    def __iter__(self) -> Iterator[bytes]:
        """Decode the strings, for callers such as scripts that read the reply."""
        return iter(unframe(b"".join(self.parts), self.count))


class Encodable:
    """A long reply that encodes itself faster than its parts would be. `encode` gets the protocol, 2 or 3."""

    __slots__ = ("encode", "parts")

    def __init__(self, encode: Callable[[int], bytes]) -> None:
        self.encode = encode
        self.parts: Sequence[bytes] = ()

    @classmethod
    def of_parts(cls, parts: Sequence[bytes]) -> Encodable:
        """Return a reply of parts that are already encoded in the client's protocol.

        As a command's whole reply, they are sent without being joined.
        """
        reply = object.__new__(cls)
        reply.encode = lambda protocol: b"".join(parts)
        reply.parts = parts
        return reply


class Decimal(bytes):
    """A preformatted double with a custom precision. It is a bulk string in RESP2."""

    __slots__ = ()


OK = Status(b"OK")
PONG = Status(b"PONG")
QUEUED = Status(b"QUEUED")

NOT_AN_INTEGER = "ERR value is not an integer or out of range"


class CommandError(Exception):
    """An error reply. `text` is the line after the `-`, and its first word is the error code.

    A handler raises it to end the command. Inside EXEC, it becomes one element of the array.

    `is_conflict` says that the command is valid, and that the stored data rules it out: for example, a key is
    missing or has another type. Any server with this data would refuse it, so it does not stop an AOF's load.
    """

    is_from_script = False
    """Whether a script has made it. Scripts can invent error codes."""
    command = ""
    """The declared name of the command whose handler has raised it."""

    def __init__(self, text: str | bytes, *, is_conflict: bool = False) -> None:
        self.is_conflict = is_conflict
        self.text = text if isinstance(text, bytes) else text.encode()
        self.counted = False
        """Whether the error statistics already include it."""
        super().__init__(self.text.decode("utf-8", "replace"))

    @property
    def code(self) -> str:
        """The error's first word, which clients match on and `errorstats` counts."""
        return self.text.split(b" ", 1)[0].decode("utf-8", "replace")


def quoted(word: bytes) -> bytes:
    """Prepare an argument for an error text. Like a C string, it ends at the first zero byte."""
    return word.partition(b"\0")[0]


class NullArray:
    """The null that RESP2 spells `*-1`: an aborted EXEC, a BLPOP that timed out. RESP3 has one null."""


NULL_ARRAY = NullArray()


class NoReply:
    """Nothing is sent now, because the client is blocked or gets no reply."""


NO_REPLY = NoReply()


@dataclass(frozen=True, slots=True)
class SetReply:
    """A set in RESP3, an array in RESP2."""

    members: list[Reply]


@dataclass(frozen=True, slots=True)
class Pairs:
    """Ordered pairs, whose keys need not be hashable: a map in RESP3, a flat array in RESP2."""

    items: list[tuple[Reply, Reply]]


@dataclass(frozen=True, slots=True)
class PairList:
    """Members with their scores, or fields with values: arrays of two in RESP3, one flat array in RESP2."""

    keys: list[bytes]
    values: Sequence[Reply]


@dataclass(frozen=True, slots=True)
class ByKey:
    """What XREAD found under each key: a map in RESP3, an array of two-element arrays in RESP2."""

    items: list[tuple[Reply, Reply]]


@dataclass(frozen=True, slots=True)
class Push:
    """An out-of-band message: `>` in RESP3, an array in RESP2."""

    elements: list[Reply]


@dataclass(frozen=True, slots=True)
class Pushes:
    """Several out-of-band messages, such as SUBSCRIBE's confirmation for each channel.

    They are sent even if the client has turned replies off.
    """

    messages: list[list[Reply]]


@dataclass(frozen=True, slots=True)
class Verbatim:
    """Text with a three-letter format (`txt`, `mkd`) in RESP3, a bulk string in RESP2."""

    text: bytes
    format: bytes = b"txt"


@dataclass(frozen=True, slots=True)
class BigNumber:
    """An integer beyond 64 bits in RESP3, a bulk string in RESP2."""

    digits: bytes


Reply: TypeAlias = (
    bytes
    | bytearray
    | int
    | float
    | bool
    | Sequence["Reply"]
    | Mapping[bytes, "Reply"]
    | CommandError
    | NullArray
    | NoReply
    | FramedBulkStrings
    | Encodable
    | SetReply
    | Pairs
    | PairList
    | ByKey
    | Push
    | Pushes
    | Verbatim
    | BigNumber
    | None
)
