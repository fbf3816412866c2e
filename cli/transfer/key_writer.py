"""Write imported keys to the target, and record each write in the journal before and after it is sent.

An entry names the primary's incarnation, which ends with a restart or a failover. Those may lose the write.
"""

from __future__ import annotations

from collections.abc import Sequence

from shoal.cli.errors import ReplyError
from shoal.cli.network.asking import KeyClient
from shoal.cli.network.client import Command
from shoal.cli.network.command_table import CommandTable
from shoal.cli.network.replies import Reply
from shoal.cli.transfer.dataset import Batch, Value
from shoal.cli.transfer.journal import Entry, Journal, Record
from shoal.cli.transfer.payload_writer import PayloadWriter, Written, refusal
from shoal.cli.transfer.plain_strings import MAX_BYTES, plain_digests
from shoal.cli.transfer.retries import temporary_error
from shoal.cli.values.chunks import read_digest
from shoal.cli.values.fingerprints import UNKNOWN, Fingerprint, expiry_of, payload_digest


class KeyWriter:
    """Writes keys, and reads their fingerprints back, because servers encode values differently."""

    def __init__(self, payloads: PayloadWriter, journal: Journal) -> None:
        self._payloads = payloads
        self._source = payloads.source
        self._target = payloads.target
        self._journal = journal

    async def write(self, batch: Batch, *, replace: bool, is_created: bool) -> Written:
        """Write a batch. Raises ReplyError if the target refuses a key that it could hold."""
        if not batch:
            return Written()
        pending = _pending_record(batch, is_created)
        self._journal.begin_write(pending)
        read_back = (b"DUMP", b"PEXPIRETIME") if batch.expiries else (b"DUMP",)
        written = await self._payloads.write(batch, replace=replace, read_back=read_back)
        if len(written.incarnations) < len(batch):
            pending = _pending_record(batch.only(written.incarnations), is_created)
        self._journal.end_write(_confirmed_record(pending, written))
        if written.refusals:
            raise written.refusals[0]
        return written

    async def write_staged(self, value: Value, *, replace: bool, is_created: bool) -> None:
        """Give a staged value its real name. If that is taken, the key stays unconfirmed for a retry."""
        key = value.key
        self._journal.begin_write(Record.of(Entry(key, value.fingerprint, UNKNOWN, "", is_created)))
        incarnations = self._target.incarnations
        replies = (await self._target.call({key: self._rename_commands(value, replace)}))[key]
        outcome = replies[1]
        is_written = outcome in (b"OK", 1)
        # After a failover, we do not know which of the two primaries confirmed the write.
        is_confirmed = is_written and incarnations == self._target.incarnations
        incarnation = self._target.incarnation_of(key) if is_confirmed else ""
        copy = _pop_fingerprint(value, replies) if is_written else UNKNOWN
        self._journal.end_write(Record.of(Entry(key, value.fingerprint, copy, incarnation, is_created)))
        if not is_written and outcome != 0:
            raise refusal(key, outcome)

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

        async def compare_and_write(link: KeyClient) -> bool:
            nonlocal entry
            await link.call_many([("UNWATCH",)])
            await link.call("WATCH", value.key)
            current = await self._find_copy(link, entry)
            if current is None:
                return False
            entry = Entry(value.key, value.fingerprint, current)
            self._journal.put([entry])
            await link.call("MULTI")  # alone, because without it the write would be unconditional
            commands = [*self._overwrite_commands(link, value), ("EXEC",)]
            replies = await self._target.send(link, commands)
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

    async def _find_copy(self, link: KeyClient, entry: Entry) -> Fingerprint | None:
        """Return the key's fingerprint on the target, if the import wrote that value."""
        if entry.target != UNKNOWN:
            current = await read_fingerprint(link, entry.key, in_chunks=entry.target.is_chunked)
            has_expiry = current.expiry_ms == entry.target.expiry_ms
            if has_expiry and await _has_digest(link, entry.key, current, entry.target.digest):
                return current
        may_have_arrived_unconfirmed = not entry.incarnation and entry.source != UNKNOWN
        if may_have_arrived_unconfirmed:
            current = await read_fingerprint(link, entry.key, in_chunks=entry.source.is_chunked)
            if await _has_digest(link, entry.key, current, entry.source.digest):
                return current
        return None

    def _overwrite_commands(self, link: KeyClient, value: Value) -> list[Command]:
        """Build the commands that overwrite a key and read it back."""
        if value.staged_as:
            return self._rename_commands(value, replace=True)
        restore = self._payloads.restore_template(link, Batch.of([value]), [value.key], replace=True)
        return [*CommandTable(1, restore), *_read_back_commands(value)]

    def _rename_commands(self, value: Value, replace: bool) -> list[Command]:
        name = value.staged_as
        ttl_ms = self._source.clock.ttl_ms(value.fingerprint.expiry_ms)
        return [
            ("PEXPIRE", name, ttl_ms) if ttl_ms else ("PERSIST", name),
            ("RENAME" if replace else "RENAMENX", name, value.key),
            *_read_back_commands(value),
        ]


def _pending_record(batch: Batch, is_created: bool) -> Record:
    size = len(batch)
    return Record(
        keys=batch.keys,
        source_digests=list(map(payload_digest, batch.payloads.values())),
        source_expiries=[batch.expiries.get(key, 0) for key in batch.payloads],
        target_digests=[UNKNOWN.digest] * size,
        target_expiries=[UNKNOWN.expiry_ms] * size,
        incarnations=[""] * size,
        are_created=[is_created] * size,
    )


def _confirmed_record(pending: Record, written: Written) -> Record:
    """Add the copies' fingerprints and primaries to the record of keys that were all written."""
    digests = pending.source_digests
    expiries = pending.source_expiries
    if copies := written.read_back[0]:
        digests = digests.copy()
        expiries = expiries.copy()
        for index, key in enumerate(pending.keys):
            if key in copies:
                digests[index] = _digest(copies[key])
                if expiries[index]:
                    expiries[index] = expiry_of(written.read_back[1][key])
    incarnations = [written.incarnations[key] for key in pending.keys]
    return pending._replace(target_digests=digests, target_expiries=expiries, incarnations=incarnations)


async def read_fingerprint(link: KeyClient, key: bytes, *, in_chunks: bool) -> Fingerprint:
    """Read the fingerprint of one key on the target."""
    digest = await read_digest(link, key) if in_chunks else _digest(await link.call("DUMP", key))
    replies = await link.call_many([("PEXPIRETIME", key)])
    if error := temporary_error(replies):
        raise error
    return Fingerprint(digest, expiry_of(replies[0]))


async def _has_digest(link: KeyClient, key: bytes, current: Fingerprint, digest: str) -> bool:
    """Whether a key with the fingerprint `current` has the value for which the journal has `digest`.

    Plain strings are not read back, so theirs is the source's digest. The target may dump one differently:
    compressed, or as digits in place of an integer.
    """
    if current.digest == digest:
        return True
    (string,) = await link.call_many([("GETRANGE", key, 0, MAX_BYTES)])
    return isinstance(string, bytes) and 0 < len(string) <= MAX_BYTES and digest in plain_digests(string)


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
