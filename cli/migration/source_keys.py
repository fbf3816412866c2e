"""List and read the keys of the source of `shoal import` or `shoal restore`, in batches of bounded size."""

from __future__ import annotations

import time
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

import trio

from shoal.cli.console.output import text_of
from shoal.cli.errors import CliError, ReplyError
from shoal.cli.migration.fingerprints import Fingerprint, payload_digest
from shoal.cli.migration.large_values import read_digest
from shoal.cli.migration.value_comparison import length_command
from shoal.cli.network.client import Client
from shoal.cli.network.replies import Reply
from shoal.cluster.slot_sets import ALL_SLOTS
from shoal.cluster.slots import key_slot

_BATCH_BYTES = 1 << 20
"""The memory that the keys of one batch take on the source, unless it has only one."""
_LARGE_BYTES = 4 << 20
_BATCH_KEYS = 2000
_SCAN_COUNT = 1000
_GUESSED_ELEMENT_BYTES = 256
_GUESSED_VALUE_BYTES = 64 << 10
_PTTL_TOLERANCE_MS = 1000
_READ_ATTEMPTS = 3


class Scan:
    """One full SCAN, which finds every key that exists throughout. It may return a key in two steps."""

    def __init__(self, source: Client) -> None:
        self._source = source
        self._cursor: bytes | None = None

    def __aiter__(self) -> Scan:
        return self

    async def __anext__(self) -> list[bytes]:
        if self._cursor == b"0":
            raise StopAsyncIteration
        match await self._source.call("SCAN", self._cursor or b"0", "COUNT", _SCAN_COUNT):
            case [bytes() as cursor, list() as keys]:
                self._cursor = cursor
                return list(dict.fromkeys(key for key in keys if isinstance(key, bytes)))
            case reply:
                raise CliError(f"{self._source.address} answers SCAN with something else: {reply!r:.100}")


def by_owner(
    keys: Iterable[bytes], owners: Mapping[int, Sequence[str]], slots: int = ALL_SLOTS
) -> dict[str, list[bytes]]:
    """Group the keys of a slot set by the primary that owns their slot."""
    groups: dict[str, list[bytes]] = {}
    for key in keys:
        if slots >> (slot := key_slot(key)) & 1:
            groups.setdefault(owners[slot][0], []).append(key)
    return groups


class Value(NamedTuple):
    """A key that is ready to be written to the target."""

    key: bytes
    fingerprint: Fingerprint
    payload: bytes = b""
    staged_as: bytes = b""
    """In place of a payload: the temporary name under which the target has the value."""


class Batches(NamedTuple):
    small: list[list[bytes]]
    large: list[bytes]


class Source:
    """Reads values and their fingerprints. Pass keys through `split` first.

    Expiries are times on the source's clock. Before Redis 7.0 there is only PTTL, so they are then times on
    our own clock, and inexact.
    """

    def __init__(self, link: Client, timeout: float, batch_keys: int | None) -> None:
        link.accept_large_replies()
        self.link = link
        self.timeout = timeout
        self.expiry_command = "PTTL"
        self._batch_keys = batch_keys or _BATCH_KEYS
        self._clock_offset = 0.0

    def now_ms(self) -> int:
        return int((trio.current_time() + self._clock_offset) * 1000)

    @property
    def expiry_base_ms(self) -> int:
        """What to add to the reply of `expiry_command`."""
        return self.now_ms() if self.expiry_command == "PTTL" else 0

    @property
    def tolerance_ms(self) -> int:
        """How far two readings of the same expiry may differ."""
        return _PTTL_TOLERANCE_MS if self.expiry_command == "PTTL" else 0

    def ttl_ms(self, expiry_ms: int) -> int:
        """Return the time that is left, or 0 for no expiry. It holds whatever the target's clock says."""
        return max(expiry_ms - self.now_ms(), 1) if expiry_ms else 0

    def is_same_expiry(self, first_ms: int, second_ms: int) -> bool:
        return abs(first_ms - second_ms) <= self.tolerance_ms

    def is_same(self, first: Fingerprint, second: Fingerprint) -> bool:
        return first.digest == second.digest and self.is_same_expiry(first.expiry_ms, second.expiry_ms)

    async def split(self, keys: Sequence[bytes]) -> Batches:
        """Group keys into batches that the source can dump quickly, and set the large ones apart."""
        batches = Batches([], [])
        if not keys:
            return batches
        await self._read_clock(keys[0])
        room = 0
        for key, size in zip(keys, await self._estimate_sizes(keys), strict=True):
            if size > _LARGE_BYTES:
                batches.large.append(key)
                continue
            if not batches.small or size > room or len(batches.small[-1]) >= self._batch_keys:
                batches.small.append([])
                room = _BATCH_BYTES
            batches.small[-1].append(key)
            room -= size
        return batches

    async def _read_clock(self, key: bytes) -> None:
        """Read the time, and try PEXPIRETIME on a real key: an ACL rule may forbid a made-up one."""
        match await self.link.call_many([("PEXPIRETIME", key), ("TIME",)]):
            case [int(), [bytes() as seconds, bytes() as micros]] if seconds.isdigit() and micros.isdigit():
                self.expiry_command = "PEXPIRETIME"
                now = float(seconds) + float(micros) / 1e6
            case _:
                self.expiry_command = "PTTL"
                now = time.time()
        self._clock_offset = now - trio.current_time()

    async def _estimate_sizes(self, keys: Sequence[bytes]) -> list[int]:
        """Return each key's size from MEMORY USAGE.

        Old and hosted servers refuse it, and their values are judged by length.
        """
        sizes = await self.link.call_many([(b"MEMORY", b"USAGE", key) for key in keys], timeout=self.timeout)
        if not isinstance(sizes[0], ReplyError):
            return [size if isinstance(size, int) else 0 for size in sizes]
        types = await self.link.call_many([("TYPE", key) for key in keys])
        lengths = await self.link.call_many(list(zip(map(length_command, types), keys, strict=True)))
        return list(map(_guess_size, types, lengths))

    async def dump(self, keys: Sequence[bytes]) -> list[Value]:
        """Read the keys that still exist.

        The expiry is read before and after the value, to notice a write that replaces both. A transaction
        would not do, because a full Redis refuses it.
        """
        values: dict[bytes, Value] = {}
        names = (self.expiry_command.encode(), b"DUMP", self.expiry_command.encode())
        for _ in range(_READ_ATTEMPTS):
            base_ms = self.expiry_base_ms
            commands = [(name, key) for key in keys for name in names]
            replies = iter(await self.link.call_many(commands, timeout=self.timeout))
            torn = []
            for key, before, payload, after in zip(keys, replies, replies, replies, strict=True):
                if payload is None or after == -2:
                    continue
                if not isinstance(payload, bytes):
                    raise self._unreadable(key, payload)
                expiry_ms = self._expiry(key, after, base_ms)
                values[key] = Value(key, Fingerprint(payload_digest(payload), expiry_ms), payload)
                if before != after and not self.is_same_expiry(self._expiry(key, before, base_ms), expiry_ms):
                    torn.append(key)
            keys = torn
        return list(values.values())

    async def read_expiry(self, key: bytes) -> int | None:
        """Return the time at which a key expires, 0 if it does not, or None if it is gone."""
        reply = await self.link.call(self.expiry_command, key)
        return None if reply == -2 else self._expiry(key, reply, self.expiry_base_ms)

    async def read_in_chunks(self, key: bytes) -> Fingerprint:
        return Fingerprint(await read_digest(self.link, key), await self.read_expiry(key) or 0)

    def _expiry(self, key: bytes, reply: Reply, base_ms: int) -> int:
        if not isinstance(reply, int):
            raise self._unreadable(key, reply)
        return base_ms + reply if reply >= 0 else 0

    def _unreadable(self, key: bytes, reply: Reply) -> CliError:
        return CliError(
            f"cannot read {text_of(key)} on {self.link.address}: {reply!s:.200}",
            ["An import needs INFO, SCAN, DUMP and PTTL on the source."],
        )


def _guess_size(type_name: Reply, length: Reply) -> int:
    if not isinstance(length, int):
        return _GUESSED_VALUE_BYTES
    return length if type_name == b"string" else max(length * _GUESSED_ELEMENT_BYTES, _GUESSED_VALUE_BYTES)
