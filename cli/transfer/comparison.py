"""Compare keys on two sides, whatever their servers and encodings.

Equal DUMP payloads settle most keys. Different ones prove nothing, so those keys are read with commands.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from enum import Enum
from functools import partial
from typing import Any, NamedTuple

from shoal.cli.console.output import text_of
from shoal.cli.errors import CliError, ReplyError
from shoal.cli.network.asking import KeyClient
from shoal.cli.network.client import Command, Pipeline
from shoal.cli.network.command_table import CommandTable
from shoal.cli.network.replies import Reply
from shoal.cli.tasks import both
from shoal.cli.transfer.clock import TOLERANCE_MS
from shoal.cli.transfer.dataset import Batch, Dataset, UnreadableError
from shoal.cli.transfer.plain_strings import MAX_BYTES, plain_strings
from shoal.cli.values.digests import read_any_digest
from shoal.cli.values.fingerprints import FOOTER_BYTES
from shoal.cli.values.whole_values import reader_for
from shoal.support.error_texts import KnownError

_PIPELINED_TYPES = frozenset({b"string", b"list", b"set", b"hash", b"zset", b"stream"})
_MAX_PIPELINED_BYTES = 1 << 20
"""A larger value may have more elements than fit in one reply."""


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


class _Metadata(NamedTuple):
    type_name: bytes
    expiry_ms: int


class Comparison:
    """Compares keys in the selected databases. Without `checks_times`, any two expiries are the same."""

    def __init__(self, a: Dataset, b: Dataset, *, checks_times: bool = False) -> None:
        self._a = a
        self._b = b
        self._checks_times = checks_times

    async def find_doubtful(self, batch: Batch) -> list[bytes]:
        """Return the keys of a batch from A whose payload or expiry is not the same on B. Uses only B."""
        theirs = await self.read_counterparts(batch)
        return [
            key
            for key, payload in batch.payloads.items()
            if (other := theirs.get(key, b"")) is not payload
            and other[:-FOOTER_BYTES] != payload[:-FOOTER_BYTES]
        ]

    async def read_counterparts(self, batch: Batch) -> dict[bytes, bytes]:
        """Return B's payloads for a batch from A, except for keys that are large or have another expiry.

        A plain string is compared at once. It gets A's payload if it is equal, and is left out otherwise.
        """
        strings = plain_strings(batch.payloads)
        doubtful = await self._find_doubtful_strings(strings, batch.expiries) if strings else []
        for key in doubtful:
            del strings[key]
        found = {key: batch.payloads[key] for key in strings}
        if len(strings) + len(doubtful) < len(batch):
            found |= await self._read_payloads(batch.without([*strings, *doubtful]))
        return found

    async def _find_doubtful_strings(
        self, strings: dict[bytes, bytes], expiries: dict[bytes, int]
    ) -> list[bytes]:
        """Read just enough of each key to see a longer value, so that its size need not be known."""
        clock = self._b.clock

        def build(_: KeyClient, keys: list[bytes]) -> Pipeline:
            read_start = (b"GETRANGE", keys, b"0", b"%d" % MAX_BYTES)
            return CommandTable(len(keys), read_start, (clock.expiry_command, keys))

        await clock.synchronize(next(iter(strings)))
        values, times = await self._b.call_columns(strings, build, width=2)
        base_ms = clock.expiry_base_ms
        doubtful = []
        for key, time in times.items():
            if key in expiries:
                is_same = (
                    isinstance(time, int)
                    and time >= 0
                    and self._is_same_expiry(expiries[key], base_ms + time)
                )
            else:
                is_same = time == -1
            if not is_same or values[key] != strings[key]:
                doubtful.append(key)
        return doubtful

    async def _read_payloads(self, batch: Batch) -> dict[bytes, bytes]:
        found: dict[bytes, bytes] = {}
        for keys in (await self._b.split(batch.keys)).small:
            try:
                other = await self._b.dump(keys)
            except UnreadableError:  # the user may still read values with other commands
                return {}
            found |= other.payloads
            for key in other.payloads if batch.expiries != other.expiries else ():
                if not self._is_same_expiry(batch.expiries.get(key, 0), other.expiries.get(key, 0)):
                    del found[key]
        return found

    async def compare_keys(self, keys: Sequence[bytes]) -> dict[bytes, Difference]:
        """Read keys on both sides, and return the differences. A key that neither has is none."""
        if not keys:
            return {}
        in_a, in_b = await both(
            partial(_read_metadata, self._a, keys), partial(_read_metadata, self._b, keys)
        )
        differences: dict[bytes, Difference] = {}
        types: dict[bytes, bytes] = {}
        for key in keys:
            match in_a.get(key), in_b.get(key):
                case (CliError() as error, _) | (_, CliError() as error):
                    differences[key] = Difference(Kind.UNREADABLE, str(error))
                case _Metadata(), None:
                    differences[key] = Difference(Kind.ONLY_IN_A)
                case None, _Metadata():
                    differences[key] = Difference(Kind.ONLY_IN_B)
                case _Metadata() as a, _Metadata() as b:
                    if difference := self._compare_metadata(a, b):
                        differences[key] = difference
                    if a.type_name == b.type_name:
                        types[key] = a.type_name
        return differences | await self._compare_values(types)

    def _compare_metadata(self, a: _Metadata, b: _Metadata) -> Difference | None:
        if a.type_name != b.type_name:
            return Difference(
                Kind.TYPE, f"{text_of(a.type_name)} and {text_of(b.type_name)}", hash((a[0], b[0]))
            )
        if self._is_same_expiry(a.expiry_ms, b.expiry_ms):
            return None
        sides = ((self._a.clock, a.expiry_ms), (self._b.clock, b.expiry_ms))
        ttls = [
            f"{clock.ttl_ms(expiry_ms) / 1000:.0f} s" if expiry_ms else "none" for clock, expiry_ms in sides
        ]
        state = tuple(expiry_ms for clock, expiry_ms in sides if clock.is_exact)
        return Difference(Kind.TTL, " and ".join(ttls), hash(state))

    def _is_same_expiry(self, a_ms: int, b_ms: int) -> bool:
        """Whether the Unix times or the TTLs agree. Between different clocks, a copy keeps only one."""
        if not (a_ms and b_ms and self._checks_times):
            return bool(a_ms) == bool(b_ms)
        if abs(a_ms - b_ms) <= TOLERANCE_MS:
            return True
        return abs(self._a.clock.ttl_ms(a_ms) - self._b.clock.ttl_ms(b_ms)) <= TOLERANCE_MS

    async def _compare_values(self, types: Mapping[bytes, bytes]) -> dict[bytes, Difference]:
        """Compare keys that have the same type on both sides: small ones in pipelines, others by digests."""
        keys = [key for key in types if types[key] in _PIPELINED_TYPES]
        in_a, in_b = await both(partial(self._a.estimate_sizes, keys), partial(self._b.estimate_sizes, keys))
        sizes = {key: size for key in keys if (size := max(in_a[key], in_b[key])) <= _MAX_PIPELINED_BYTES}
        groups = self._a.group_by_size(sizes)
        others = [*groups.large, *(key for key in types if key not in sizes)]
        steps = [(_read_contents, group) for group in groups.small]
        differences: dict[bytes, Difference] = {}
        for read, group in (*steps, (_read_digests, others)):
            some = {key: types[key] for key in group}
            a, b = await both(partial(read, self._a, some), partial(read, self._b, some))
            differences |= {key: _value_difference(a[key], b[key]) for key in group if a[key] != b[key]}
        return differences


def _value_difference(a: object, b: object) -> Difference:
    for content in (a, b):
        if isinstance(content, CliError):
            return Difference(Kind.UNREADABLE, str(content))
    return Difference(Kind.VALUE, state=hash(repr((a, b))))


async def _read_metadata(side: Dataset, keys: Sequence[bytes]) -> dict[bytes, _Metadata | CliError]:
    """Return the type and the expiry of each key that exists."""
    await side.clock.synchronize(keys[0])
    types, expiries = await side.call_each(keys, b"TYPE", side.clock.expiry_command)
    base_ms = side.clock.expiry_base_ms
    found: dict[bytes, _Metadata | CliError] = {}
    for key, type_name in types.items():
        expiry = expiries[key]
        if not isinstance(type_name, bytes):
            found[key] = _unreadable(side, type_name)
        elif not isinstance(expiry, int):
            found[key] = _unreadable(side, expiry)
        elif type_name != b"none" and expiry != -2:
            found[key] = _Metadata(type_name, base_ms + expiry if expiry >= 0 else 0)
    return found


async def _read_contents(side: Dataset, types: Mapping[bytes, bytes]) -> dict[bytes, object]:
    """Read whole values in a canonical form. An error stands for a value that cannot be read."""
    readers = {key: reader_for(type_name) for key, type_name in types.items()}
    (replies,) = await side.call_columns(
        list(types), lambda _, keys: [readers[key].command(key) for key in keys]
    )
    contents: dict[bytes, object] = {}
    fields: dict[bytes, list[bytes]] = {}
    for key, reply in replies.items():
        try:
            content = readers[key].normalize(reply)
            if types[key] == b"stream":
                content = _without_delivery_times(content)
        except (KeyError, TypeError, ValueError):
            content = _unreadable(side, reply)
        contents[key] = content
        if types[key] == b"hash" and isinstance(content, dict) and content:
            fields[key] = sorted(content)
    for key, expiries in (await _read_field_expiries(side, fields)).items():
        contents[key] = expiries if isinstance(expiries, CliError) else (contents[key], expiries)
    return contents


def _without_delivery_times(stream: Any) -> object:
    """Drop the times from a stream's pending entries. Those of a large stream cannot be read in chunks."""
    entries, last_id, groups = stream
    return (
        entries,
        last_id,
        [
            (
                name,
                position,
                consumers,
                [(entry, owner, deliveries) for entry, owner, _, deliveries in pending],
            )
            for name, position, pending, consumers in groups
        ],
    )


async def _read_field_expiries(side: Dataset, fields: Mapping[bytes, list[bytes]]) -> dict[bytes, object]:
    """Return the expiries of these fields, for each hash that has any."""

    def command(key: bytes) -> Command:
        return (b"HPEXPIRETIME", key, b"FIELDS", len(fields[key]), *fields[key])

    (replies,) = await side.call_columns(list(fields), lambda _, keys: list(map(command, keys)))
    found: dict[bytes, object] = {}
    for key, reply in replies.items():
        if isinstance(reply, list):
            if reply.count(-1) < len(reply):
                found[key] = reply
        elif not (isinstance(reply, ReplyError) and KnownError.UNKNOWN_COMMAND.matches(reply)):
            found[key] = _unreadable(side, reply)
    return found


async def _read_digests(side: Dataset, types: Mapping[bytes, bytes]) -> dict[bytes, object]:
    """Like `_read_contents`, but reads one value at a time, in chunks."""
    digests: dict[bytes, object] = {}
    for key, type_name in types.items():
        try:
            digests[key] = await side.on_owner(key, partial(read_any_digest, key=key, type_name=type_name))
        except ReplyError as error:
            digests[key] = _unreadable(side, error)
    return digests


def _unreadable(side: Dataset, reply: Reply) -> CliError:
    return CliError(f"{side.cluster.seed} answers {reply!s:.200}")
