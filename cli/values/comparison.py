"""Tell whether keys have the same values on two sides, whatever their servers and encodings.

DUMP payloads include the format version and the encoding, which differ between servers for the same value.
DEBUG DIGEST-VALUE omits too much: a stream's groups, the times at which fields expire, and on Redis all of a
module's value. So we compare what clients can read. Whatever cannot be read is a difference.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from enum import Enum
from functools import partial
from typing import Any, NamedTuple, Protocol, TypeVar

from shoal.cli.console.output import text_of
from shoal.cli.errors import CliError, ReplyError
from shoal.cli.network.asking import KeyClient
from shoal.cli.network.client import Command
from shoal.cli.network.replies import Reply
from shoal.cli.values.digests import read_any_digest
from shoal.cli.values.whole_values import WHOLE_TYPES, has_length, length_command, reader_for
from shoal.support.error_texts import KnownError

PIPELINE_BYTES = 1 << 20
"""The values of one pipeline have this size at most. A larger value is read in chunks."""
NO_KEY = -2

Result = TypeVar("Result")
Replies = Mapping[bytes, Reply]
Types = Mapping[bytes, bytes]
"""Keys, each with its reply to TYPE."""


class Kind(Enum):
    """How a key differs. The values appear in JSON."""

    ONLY_IN_A = "only_in_a"
    ONLY_IN_B = "only_in_b"
    TYPE = "type"
    VALUE = "value"
    TTL = "ttl"
    UNREADABLE = "unreadable"


class Difference(NamedTuple):
    kind: Kind
    detail: str = ""
    state: int = 0
    """A hash of what differs. If two comparisons give the same, the key has not changed in between."""


class Side(Protocol):
    """A node, or a cluster that routes each key to its owner. Errors are replies."""

    @property
    def name(self) -> str: ...

    async def read_metadata(self, keys: Sequence[bytes]) -> tuple[Replies, Replies]:
        """Return the replies to TYPE, and the expiries. Negative ones are those of PTTL."""

    async def estimate_sizes(self, types: Types) -> Mapping[bytes, int]:
        """Return about how many bytes each value has."""

    async def call(self, commands: Mapping[bytes, Command]) -> Replies:
        """Run one command for each key."""

    async def on_owner(self, key: bytes, work: Callable[[KeyClient], Awaitable[str]]) -> str:
        """Run `work` with a connection that serves the key."""


class _Metadata(NamedTuple):
    type_name: bytes
    expiry_ms: int | None


class ValueComparison:
    """Compares types, values, and whether keys expire.

    `is_exact` is for a caller that drops one of two equal values, and has no other record of it. The hidden
    state of a module's value and the delivery times of a short stream must then be equal too, although a
    copy to another kind of server may change them.
    """

    def __init__(self, a: Side, b: Side, *, is_exact: bool) -> None:
        self._a = a
        self._b = b
        self._is_exact = is_exact

    async def on_both(self, read: Callable[[Side], Awaitable[Result]]) -> tuple[Result, Result]:
        """Ask the sides in turn. Otherwise the loss of one would cancel the other's call, and its link."""
        return await read(self._a), await read(self._b)

    def compare_expiries(self, a_ms: int | None, b_ms: int | None) -> Difference | None:
        return None if (a_ms is None) == (b_ms is None) else Difference(Kind.TTL)

    async def compare(self, keys: Sequence[bytes]) -> dict[bytes, Difference | None]:
        """Return how each key differs, or None if it is equal. A key that neither side has is left out."""
        if not keys:
            return {}
        in_a, in_b = await self.on_both(partial(_read_metadata, keys=keys))
        outcomes: dict[bytes, Difference | None] = {}
        types: dict[bytes, bytes] = {}
        for key in keys:
            match in_a.get(key), in_b.get(key):
                case (CliError() as error, _) | (_, CliError() as error):
                    outcomes[key] = Difference(Kind.UNREADABLE, str(error))
                case _Metadata(), None:
                    outcomes[key] = Difference(Kind.ONLY_IN_A)
                case None, _Metadata():
                    outcomes[key] = Difference(Kind.ONLY_IN_B)
                case _Metadata(a_type, _), _Metadata(b_type, _) if a_type != b_type:
                    detail = f"{text_of(a_type)} and {text_of(b_type)}"
                    outcomes[key] = Difference(Kind.TYPE, detail, hash(detail))
                case _Metadata() as a, _Metadata() as b:
                    outcomes[key] = self.compare_expiries(a.expiry_ms, b.expiry_ms)
                    types[key] = a.type_name
        return outcomes | await self._compare_values(types)

    async def _compare_values(self, types: Types) -> dict[bytes, Difference]:
        """Compare keys that have the same type on both sides: small ones in pipelines, others by digests."""
        whole = {key: name for key, name in types.items() if name in WHOLE_TYPES}
        in_a, in_b = await self.on_both(lambda side: side.estimate_sizes(whole))
        sizes = {key: size for key in whole if (size := max(in_a[key], in_b[key])) <= PIPELINE_BYTES}
        differences: dict[bytes, Difference] = {}
        for group in _pipelines(sizes):
            differences |= await self._compare_with(self._read_contents, {key: types[key] for key in group})
        others = {key: name for key, name in types.items() if key not in sizes}
        differences |= await self._compare_lengths(
            {key: name for key, name in others.items() if has_length(name)}
        )
        rest = {key: name for key, name in others.items() if key not in differences}
        return differences | await self._compare_with(self._read_digests, rest)

    async def _compare_lengths(self, types: Types) -> dict[bytes, Difference]:
        """Find the large values that need not be read, because their lengths differ."""
        commands = {key: (length_command(name), key) for key, name in types.items()}
        a, b = await self.on_both(lambda side: side.call(commands))
        return {
            key: _value_difference(a[key], b[key])
            for key in types
            if isinstance(a[key], int) and isinstance(b[key], int) and a[key] != b[key]
        }

    async def _compare_with(
        self, read: Callable[[Side, Types], Awaitable[dict[bytes, object]]], types: Types
    ) -> dict[bytes, Difference]:
        a, b = await self.on_both(lambda side: read(side, types))
        return {key: _value_difference(a[key], b[key]) for key in types if a[key] != b[key]}

    async def _read_contents(self, side: Side, types: Types) -> dict[bytes, object]:
        """Read whole values in a canonical form. An error stands for one that cannot be read."""
        readers = {key: reader_for(type_name) for key, type_name in types.items()}
        replies = await side.call({key: reader.command(key) for key, reader in readers.items()})
        contents: dict[bytes, object] = {}
        fields: dict[bytes, list[bytes]] = {}
        for key, reply in replies.items():
            try:
                content = readers[key].normalize(reply)
                if types[key] == b"stream" and not self._is_exact:
                    content = _without_delivery_times(content)
            except (KeyError, TypeError, ValueError):
                content = _unreadable(side, reply)
            contents[key] = content
            if types[key] == b"hash" and isinstance(content, dict) and content:
                fields[key] = sorted(content)
        for key, expiries in (await _read_field_expiries(side, fields)).items():
            contents[key] = expiries if isinstance(expiries, CliError) else (contents[key], expiries)
        return contents

    async def _read_digests(self, side: Side, types: Types) -> dict[bytes, object]:
        """Like `_read_contents`, but reads one value at a time, in chunks."""
        digests: dict[bytes, object] = {}
        for key, type_name in types.items():
            read = partial(read_any_digest, key=key, type_name=type_name, is_exact=self._is_exact)
            try:
                digests[key] = await side.on_owner(key, read) or CliError(f"it has changed on {side.name}")
            except ReplyError as error:
                digests[key] = _unreadable(side, error)
        return digests


def _pipelines(sizes: Mapping[bytes, int]) -> Iterator[list[bytes]]:
    group: list[bytes] = []
    total = 0
    for key, size in sizes.items():
        if total + size > PIPELINE_BYTES:
            yield group
            group = []
            total = 0
        group.append(key)
        total += size
    if group:
        yield group


def _value_difference(a: object, b: object) -> Difference:
    for content in (a, b):
        if isinstance(content, CliError):
            return Difference(Kind.UNREADABLE, str(content))
    return Difference(Kind.VALUE, state=hash(repr((a, b))))


async def _read_metadata(side: Side, keys: Sequence[bytes]) -> dict[bytes, _Metadata | CliError]:
    """Return the type and the expiry of each key that exists."""
    types, expiries = await side.read_metadata(keys)
    found: dict[bytes, _Metadata | CliError] = {}
    for key, type_name in types.items():
        expiry = expiries[key]
        if not isinstance(type_name, bytes):
            found[key] = _unreadable(side, type_name)
        elif not isinstance(expiry, int):
            found[key] = _unreadable(side, expiry)
        elif type_name != b"none" and expiry != NO_KEY:
            found[key] = _Metadata(type_name, expiry if expiry >= 0 else None)
    return found


def _without_delivery_times(stream: Any) -> object:
    """Drop the times from a stream's pending entries. Those of a large stream cannot be read in chunks."""
    entries, last_id, groups = stream
    kept = []
    for name, position, pending, consumers in groups:
        kept.append(
            (name, position, consumers, [(entry, owner, count) for entry, owner, _, count in pending])
        )
    return entries, last_id, kept


async def _read_field_expiries(side: Side, fields: Mapping[bytes, list[bytes]]) -> dict[bytes, object]:
    """Return the expiries of these fields, for each hash that has any."""
    commands: dict[bytes, Command] = {
        key: (b"HPEXPIRETIME", key, b"FIELDS", len(names), *names) for key, names in fields.items()
    }
    found: dict[bytes, object] = {}
    for key, reply in (await side.call(commands)).items():
        if isinstance(reply, list) and len(reply) == len(fields[key]):
            if reply.count(-1) < len(reply):
                found[key] = reply
        elif not (isinstance(reply, ReplyError) and KnownError.UNKNOWN_COMMAND.matches(reply)):
            found[key] = _unreadable(side, reply)
    return found


def _unreadable(side: Side, reply: Reply) -> CliError:
    """Return a stand-in for a value that could not be read. It is unequal to everything."""
    return CliError(f"{side.name} answers {reply!s:.200}")
