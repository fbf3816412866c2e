"""Copy a value with its type's own commands: because it is large, or because DUMP or RESTORE cannot do it.

The copy grows under a temporary name, so the target's clients never see a part of it. That name expires
if the tool is killed. The digest of a staged value is that of what the target got. So a move deletes the
source's key only if that reads the same.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from hashlib import sha256
from typing import NamedTuple

from shoal.cli.console.output import text_of
from shoal.cli.errors import CliError, ReplyError
from shoal.cli.migration.conflicts import hash_tag
from shoal.cli.network.asking import KeyClient
from shoal.cli.network.client import Command
from shoal.cli.network.replies import Reply
from shoal.cli.transfer.dataset import Dataset, Value
from shoal.cli.transfer.request_limits import RequestTooLargeError
from shoal.cli.transfer.retries import raise_outage, temporary_error
from shoal.cli.transfer.stream_commands import StreamCommands
from shoal.cli.values.chunks import CHUNKED_TYPES, ORDERED_TYPES, ChunkReader
from shoal.cli.values.digests import DOCUMENT, STREAM, read_chunked_digest
from shoal.cli.values.fingerprints import Fingerprint
from shoal.support.error_texts import KnownError

STAGED_TYPES = frozenset({*CHUNKED_TYPES, STREAM, DOCUMENT})
_STAGING_TTL_MS = 600_000
_ATTEMPTS = 3
_COMMAND_BYTES = 256 << 10
"""Well below the smallest limit that a server or a service has for a request."""


class CannotStageError(CliError):
    """Commands cannot copy a value. The text says why."""


class ValueChangedError(CannotStageError):
    def __init__(self) -> None:
        super().__init__("it changed while it was read in chunks")


class _Copy(NamedTuple):
    digest: str
    has_changed: bool
    """Whether a write came between two reads, so that the copy may be no state that the value ever had."""


class Stager:
    """Builds copies on the target. Call `discard` after each, whether or not it was renamed."""

    def __init__(self, source: Dataset, target: Dataset, report: Callable[[str], None], job_id: str) -> None:
        self._source = source
        self._target = target
        self._report = report
        self._job_id = job_id
        self.has_written_field_ttls = False

    def _name_for(self, key: bytes) -> bytes:
        """A resumed job uses the same name, and so removes what the interrupted one has left."""
        suffix = sha256(self._job_id.encode() + key).hexdigest()[:16]
        return f"shoal-import:{hash_tag(key)}:{suffix}".encode()

    async def stage(self, key: bytes, *, is_small: bool = False, has_field_ttls: bool = False) -> Value:
        """Copy a value to a temporary name. Raises CannotStageError, ReplyError or RequestTooLargeError.

        With `is_small`, it is read at once. `has_field_ttls` says that its payload has room for them.
        """
        name = self._name_for(key)

        async def copy(link: KeyClient) -> _Copy:
            type_name = await link.call("TYPE", key)
            if not isinstance(type_name, bytes) or type_name not in STAGED_TYPES:
                raise CannotStageError("no commands can rebuild its type")
            for _ in range(_ATTEMPTS):
                await self.discard(key)
                if type_name in CHUNKED_TYPES:
                    reader = ChunkReader(link, key, type_name, is_small=is_small)
                    result = await self._copy_chunks(link, key, reader, has_field_ttls)
                else:
                    result = await self._copy_and_verify(link, key, type_name)
                if result:
                    return result
            raise CannotStageError("the target did not keep all of it")

        try:
            digest, has_changed = await self._source.on_owner(key, copy)
        except RequestTooLargeError as error:  # it has the temporary name
            raise RequestTooLargeError(error.server, key, error.size) from error
        expiry_ms = await self._source.read_expiry(key)
        if expiry_ms is None:
            raise ValueChangedError
        if has_changed:
            self._report(f"The key {text_of(key)} changed while it was read. Its copy may lack some changes.")
        return Value(key, Fingerprint(digest, expiry_ms), staged_as=name, staged_digest=digest)

    async def discard(self, key: bytes) -> None:
        name = self._name_for(key)
        for command in ("UNLINK", "DEL"):
            (reply,) = (await self._target.call({name: [(command, name)]}))[name]
            if not isinstance(reply, ReplyError):
                return

    async def _copy_chunks(
        self, link: KeyClient, key: bytes, reader: ChunkReader, has_field_ttls: bool
    ) -> _Copy | None:
        """Copy a string or a collection. Returns None if a chunk may be missing or repeated on the target."""
        name = self._name_for(key)
        is_watched = await _succeeds(link, ("UNWATCH",), ("WATCH", key))
        incarnation = self._target.incarnation_of(name)
        has_begun = False
        async for chunk in reader:
            command = CHUNKED_TYPES[reader.type_name].append
            appends: list[Command] = [
                (command, name, *each) for each in _split(reader.type_name, chunk.arguments)
            ]
            expiries: list[Command] = [
                ("HPEXPIREAT", name, at, "FIELDS", 1, field) for field, at in chunk.field_expiries
            ]
            existed, *replies = await self._write(name, [("EXISTS", name), *appends, *expiries])
            if self._target.incarnation_of(name) != incarnation or bool(existed) != has_begun:
                return None
            if reader.type_name in ORDERED_TYPES and replies[len(appends) - 1] != reader.position:
                return None
            has_begun = True
            self.has_written_field_ttls |= bool(expiries)
        if not has_begun and reader.type_name == b"string":
            await self._write(name, [("APPEND", name, b"")])
        elif not has_begun:
            return None
        if has_field_ttls and reader.lacks_field_expiries:
            raise CannotStageError("the source does not tell when its fields expire")
        digest = str(reader.digest)
        has_changed = await _has_changed(link, key, digest, is_watched=is_watched) and not reader.is_atomic
        if has_changed and reader.type_name in ORDERED_TYPES:
            raise ValueChangedError
        return _Copy(digest, has_changed)

    async def _copy_and_verify(self, link: KeyClient, key: bytes, type_name: bytes) -> _Copy | None:
        """Copy a stream or a JSON document, and read it back. Returns None if the copy lacks something.

        WATCH would not notice a change to a consumer group.
        """
        name = self._name_for(key)
        before = await read_chunked_digest(link, key)
        if type_name == STREAM:
            try:
                counters = await StreamCommands(link, key, name, partial(self._write, name)).copy()
            except ReplyError as error:
                if KnownError.REPEATED_STREAM_COMMAND.matches(error):  # it ran again after a lost reply
                    return None
                raise
            await self._write(name, counters, may_be_unknown=True)
        elif isinstance(document := await link.call("JSON.GET", key), bytes):
            await self._write(name, [("JSON.SET", name, "$", document)])
        copied = await self._target.on_owner(name, partial(read_chunked_digest, key=name))
        if copied == before:
            return _Copy(copied, has_changed=False)
        if copied and await read_chunked_digest(link, key) != before:
            return _Copy(copied, has_changed=type_name == STREAM)
        return None

    async def _write(
        self, name: bytes, commands: Sequence[Command], *, may_be_unknown: bool = False
    ) -> list[Reply]:
        """Run commands on the temporary key. With `may_be_unknown`, an old server may lack their options."""
        replies = (await self._target.call({name: [*commands, ("PEXPIRE", name, _STAGING_TTL_MS)]}))[name]
        for reply in replies:
            if isinstance(reply, ReplyError) and not (
                may_be_unknown and KnownError.UNKNOWN_OPTION.matches(reply)
            ):
                raise reply
        return replies


def _split(type_name: bytes, arguments: Sequence[bytes]) -> Iterator[Sequence[bytes]]:
    """Divide a chunk among several commands."""
    if type_name == b"string":
        (string,) = arguments
        yield from ([string[at : at + _COMMAND_BYTES]] for at in range(0, len(string), _COMMAND_BYTES))
        return
    width = 2 if type_name in (b"hash", b"zset") else 1
    elements = len(arguments) // width
    if elements == 1 or sum(map(len, arguments)) <= _COMMAND_BYTES:
        yield arguments
        return
    yield from _split(type_name, arguments[: elements // 2 * width])
    yield from _split(type_name, arguments[elements // 2 * width :])


async def _has_changed(link: KeyClient, key: bytes, digest: str, *, is_watched: bool) -> bool:
    """Whether a key has been written since WATCH. Without transactions, it is read again."""
    if is_watched:
        started, result = replies = await link.call_many([("MULTI",), ("EXEC",)])
        if error := temporary_error(replies):
            raise error
        if started == b"OK":
            return result != []
    return await read_chunked_digest(link, key) != digest


async def _succeeds(link: KeyClient, *commands: Command) -> bool:
    replies = await link.call_many(commands)
    raise_outage(*replies)
    return ReplyError not in map(type, replies)
