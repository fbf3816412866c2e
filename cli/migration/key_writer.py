"""Write imported keys to the target, and record each write in the journal before and after it is sent.

An entry names the primary's incarnation, which ends with a restart or a failover. Those may lose the write.
"""

from __future__ import annotations

from collections.abc import Sequence

from shoal.cli.console.output import text_of
from shoal.cli.errors import ReplyError
from shoal.cli.migration.fingerprints import UNKNOWN, Fingerprint, expiry_of, payload_digest
from shoal.cli.migration.journal import Entry, Journal
from shoal.cli.migration.large_values import read_digest
from shoal.cli.migration.source_keys import Source, Value
from shoal.cli.migration.target import Target, temporary_error
from shoal.cli.network.client import Client, Command
from shoal.cli.network.replies import Reply


class KeyWriter:
    """Writes keys, and reads their fingerprints back, because servers encode values differently."""

    def __init__(self, source: Source, target: Target, journal: Journal) -> None:
        self._source = source
        self._target = target
        self._journal = journal

    async def write(self, values: Sequence[Value], *, replace: bool, is_created: bool) -> list[Value]:
        """Write keys, and return those that exist already. Raises ReplyError if the target refuses one."""
        self._journal.put(Entry(value.key, value.fingerprint, UNKNOWN, "", is_created) for value in values)
        incarnations = self._target.incarnations
        results = await self._target.call({value.key: self._commands(value, replace) for value in values})
        # After a failover, we do not know which of the two primaries confirmed a write.
        is_confirmed = incarnations == self._target.incarnations
        entries: list[Entry] = []
        existing: list[Value] = []
        refusal = None
        for value in values:
            replies = results[value.key]
            outcome = replies[1 if value.staged_as else 0]
            if outcome in (b"OK", 1):
                incarnation = self._target.incarnation_of(value.key) if is_confirmed else ""
                copy = _pop_fingerprint(value, replies)
                entries.append(Entry(value.key, value.fingerprint, copy, incarnation, is_created))
            elif outcome == 0 or (isinstance(outcome, ReplyError) and outcome.code == "BUSYKEY"):
                existing.append(value)
            else:
                refusal = refusal or ReplyError(f"{outcome!s} (writing {text_of(value.key)} to the target)")
        self._journal.put(entries)
        if refusal:
            raise refusal
        return existing

    async def adopt(self, values: Sequence[Value], incarnations: dict[str, str]) -> None:
        """Record keys that were found equal on both sides while the primaries had these `incarnations`."""
        results = await self._target.call({value.key: _read_back_commands(value) for value in values})
        is_confirmed = incarnations == self._target.incarnations
        entries = []
        for value in values:
            incarnation = self._target.incarnation_of(value.key) if is_confirmed else ""
            copy = _pop_fingerprint(value, results[value.key])
            entries.append(Entry(value.key, value.fingerprint, copy, incarnation))
        self._journal.put(entries)

    async def update(self, value: Value, entry: Entry) -> bool:
        """Overwrite the copy that `entry` describes. Returns False if the target has another value."""

        async def compare_and_write(link: Client) -> bool:
            nonlocal entry
            await link.call_many([("UNWATCH",)])
            await link.call("WATCH", value.key)
            current = await self._find_copy(link, entry)
            if current is None:
                return False
            entry = Entry(value.key, value.fingerprint, current)
            self._journal.put([entry])
            await link.call("MULTI")  # alone, because without it the write would be unconditional
            commands = [*self._commands(value, replace=True), ("EXEC",)]
            replies = await link.call_many(commands, timeout=self._target.timeout)
            results = replies[-1] if isinstance(replies[-1], list) else []
            for reply in (*replies, *results):
                if isinstance(reply, ReplyError):
                    raise reply
            if results:
                incarnation = self._target.incarnation_of(value.key)
                copy = _pop_fingerprint(value, results)
                self._journal.put([Entry(value.key, value.fingerprint, copy, incarnation)])
            return bool(results)

        try:
            return await self._target.on_owner(value.key, compare_and_write)
        except ReplyError as error:
            if error.code == "OOM":
                raise
            return False  # the target lacks or forbids one of the commands

    async def _find_copy(self, link: Client, entry: Entry) -> Fingerprint | None:
        """Return the key's fingerprint on the target, if the import wrote that value."""
        if entry.target != UNKNOWN:
            current = await read_fingerprint(link, entry.key, in_chunks=entry.target.is_chunked)
            if current == entry.target:
                return current
        may_have_arrived_unconfirmed = not entry.incarnation and entry.source != UNKNOWN
        if may_have_arrived_unconfirmed:
            current = await read_fingerprint(link, entry.key, in_chunks=entry.source.is_chunked)
            if current.digest == entry.source.digest:
                return current
        return None

    def _commands(self, value: Value, replace: bool) -> list[Command]:
        """Build the commands that write a key, with RESTORE or from its temporary name, and read it back."""
        ttl_ms = self._source.ttl_ms(value.fingerprint.expiry_ms)
        if name := value.staged_as:
            expire = ("PEXPIRE", name, ttl_ms) if ttl_ms else ("PERSIST", name)
            return [
                expire,
                ("RENAME" if replace else "RENAMENX", name, value.key),
                *_read_back_commands(value),
            ]
        options = (b"REPLACE",) if replace else ()
        return [(b"RESTORE", value.key, ttl_ms, value.payload, *options), *_read_back_commands(value)]


async def read_fingerprint(link: Client, key: bytes, *, in_chunks: bool) -> Fingerprint:
    """Read the fingerprint of one key on the target."""
    digest = await read_digest(link, key) if in_chunks else _digest(await link.call("DUMP", key))
    replies = await link.call_many([("PEXPIRETIME", key)])
    if error := temporary_error(replies):
        raise error
    return Fingerprint(digest, expiry_of(replies[0]))


def _read_back_commands(value: Value) -> list[Command]:
    """Return the commands that read what we cannot know of the copy's fingerprint."""
    commands: list[Command] = []
    if value.fingerprint.expiry_ms:
        commands.append((b"PEXPIRETIME", value.key))
    if value.payload:
        commands.append((b"DUMP", value.key))
    return commands


def _pop_fingerprint(value: Value, replies: list[Reply]) -> Fingerprint:
    """Build the copy's fingerprint from the last `replies`, those to `_read_back_commands`."""
    digest = _digest(replies.pop()) if value.payload else value.fingerprint.digest
    expiry_ms = expiry_of(replies.pop()) if value.fingerprint.expiry_ms else 0
    return Fingerprint(digest, expiry_ms)


def _digest(reply: Reply) -> str:
    return payload_digest(reply) if isinstance(reply, bytes) else ""
