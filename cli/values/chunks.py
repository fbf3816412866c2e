"""Read a large value in chunks, because its DUMP would block the server and fill our memory."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

from shoal.cli.errors import CliError, ReplyError
from shoal.cli.network.asking import KeyClient
from shoal.cli.network.client import Command
from shoal.cli.network.replies import Reply
from shoal.cli.topology.discovery import expect_integer, expect_list
from shoal.cli.values.fingerprints import ChunkDigest
from shoal.support.error_texts import KnownError

_CHUNK_BYTES = 1 << 20
_CHUNK_ELEMENTS = 2000


class _Commands(NamedTuple):
    read: str
    append: str


CHUNKED_TYPES = {
    b"string": _Commands("GETRANGE", "APPEND"),
    b"list": _Commands("LRANGE", "RPUSH"),
    b"set": _Commands("SSCAN", "SADD"),
    b"hash": _Commands("HSCAN", "HSET"),
    b"zset": _Commands("ZSCAN", "ZADD"),
}
ORDERED_TYPES = (b"string", b"list")
"""The types that are read by position. A write between two chunks can skip or repeat elements."""


@dataclass(frozen=True, slots=True)
class Chunk:
    arguments: Sequence[bytes]
    """The elements, as the appending command takes them."""
    field_expiries: Sequence[tuple[bytes, int]] = ()


class ChunkReader:
    """Iterates over the chunks of one value, and computes its digest."""

    def __init__(self, link: KeyClient, key: bytes, type_name: bytes, *, is_small: bool = False) -> None:
        self._link = link
        self._key = key
        self.type_name = type_name
        self.digest = ChunkDigest(type_name)
        self.position = 0
        """How much of an ordered value has been read."""
        self._cursor = b"0"
        self._count = _CHUNK_ELEMENTS if is_small else 1
        self.is_atomic = is_small
        """Whether a small value has come in one reply, so that no write can have torn it."""
        self.lacks_field_expiries = False
        """Whether the server has no command that tells when a hash's fields expire."""
        self._asks_member_expiries = True
        self._is_done = False

    def __aiter__(self) -> ChunkReader:
        return self

    async def __anext__(self) -> Chunk:
        while not self._is_done:
            chunk = await self._read()
            self.is_atomic &= self._is_done
            self._count = next_count(self._count, sum(map(len, chunk.arguments)))
            if chunk.arguments:
                return chunk
        raise StopAsyncIteration

    async def _read(self) -> Chunk:
        match self.type_name:
            case b"string":
                return await self._read_string()
            case b"list":
                return await self._read_list()
            case b"hash":
                return await self._read_hash()
            case b"zset":
                return await self._read_sorted_set()
        return await self._read_set()

    async def _read_set(self) -> Chunk:
        members = await self._scan()
        if members and self._asks_member_expiries:
            (reply,) = await self._link.call_many([member_expiries_command(self._key, members)])
            self._asks_member_expiries = isinstance(reply, list)
            if has_expiring_member(reply):
                raise ReplyError("it is a set whose members expire")
        self.digest.add(zip(members))
        return Chunk(members)

    async def _read_string(self) -> Chunk:
        (part,) = self._strings([await self._read_range(_CHUNK_BYTES)])
        self.digest.add([(self.position, part)])
        self.position += len(part)
        self._is_done = len(part) < _CHUNK_BYTES
        return Chunk([part] if part else [])

    async def _read_list(self) -> Chunk:
        elements = self._strings(await self._read_range(self._count))
        self.digest.add(enumerate(elements, self.position))
        self.position += len(elements)
        self._is_done = len(elements) < self._count
        return Chunk(elements)

    async def _read_sorted_set(self) -> Chunk:
        pairs = await self._scan()
        try:  # servers format the same score differently
            self.digest.add(zip(pairs[::2], map(float, pairs[1::2]), strict=True))
        except ValueError:
            raise self._unexpected(list(pairs)) from None
        return Chunk(pairs[::-1])  # ZADD takes each score before its member

    async def _read_hash(self) -> Chunk:
        pairs = await self._scan()
        fields = pairs[::2]
        expiries = await self._read_field_expiries(fields)
        if len(pairs) != 2 * len(expiries):
            raise self._unexpected(list(pairs))
        live = [each for each in zip(fields, pairs[1::2], expiries, strict=True) if each[2] != -2]
        self.digest.add(live)
        arguments = [word for field, value, _ in live for word in (field, value)]
        return Chunk(arguments, [(field, expiry) for field, _, expiry in live if expiry >= 0])

    async def _read_field_expiries(self, fields: Sequence[bytes]) -> list[int]:
        if not fields:
            return []
        (reply,) = await self._link.call_many([("HPEXPIRETIME", self._key, "FIELDS", len(fields), *fields)])
        if isinstance(reply, ReplyError) and KnownError.UNKNOWN_COMMAND.matches(reply):
            self.lacks_field_expiries = True
            return [-1] * len(fields)
        return [expect_integer(each, "reading a hash") for each in expect_list(reply, "reading a hash")]

    async def _read_range(self, length: int) -> Reply:
        command = CHUNKED_TYPES[self.type_name].read
        return await self._link.call(command, self._key, self.position, self.position + length - 1)

    async def _scan(self) -> list[bytes]:
        command = CHUNKED_TYPES[self.type_name].read
        match await self._link.call(command, self._key, self._cursor, "COUNT", self._count):
            case [bytes() as cursor, found]:
                self._cursor = cursor
                self._is_done = cursor == b"0"
                return self._strings(found)
            case reply:
                raise self._unexpected(reply)

    def _strings(self, reply: Reply) -> list[bytes]:
        strings = [item for item in expect_list(reply, "reading a value") if isinstance(item, bytes)]
        if strings != reply:
            raise self._unexpected(reply)
        return strings

    def _unexpected(self, reply: Reply) -> CliError:
        command = CHUNKED_TYPES[self.type_name].read
        return CliError(f"{self._link.address} answers {command} with something else: {reply!r:.100}")


def member_expiries_command(key: bytes, members: Sequence[bytes]) -> Command:
    """Build the command that tells when members of a set expire. Only Redis 8.12 and later have it."""
    return ("SPEXPIRETIME", key, "MEMBERS", len(members), *members)


def has_expiring_member(reply: Reply) -> bool:
    """Whether a reply to that command names an expiry, which a copy with SADD would drop."""
    return isinstance(reply, list) and any(isinstance(expiry, int) and expiry >= 0 for expiry in reply)


def next_count(count: int, size: int) -> int:
    """Return how many elements to ask for, after a request for `count` gave `size` bytes."""
    fitting = count * _CHUNK_BYTES // max(size, 1)
    return max(min(fitting, 2 * count, _CHUNK_ELEMENTS), 1)


async def read_digest(link: KeyClient, key: bytes) -> str:
    """Return the `ChunkDigest` of a value. It is empty if the key is gone, or of a type without chunks."""
    type_name = await link.call("TYPE", key)
    if not isinstance(type_name, bytes) or type_name not in CHUNKED_TYPES:
        return ""
    reader = ChunkReader(link, key, type_name)
    async for _ in reader:
        pass
    return str(reader.digest)
