"""Write imported keys to the target, and record each write in the journal before and after it is sent.

An entry names the primary's incarnation, which ends with a restart or a failover. Those may lose the write.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import partial
from math import inf

from shoal.cli.errors import ReplyError
from shoal.cli.network.asking import KeyClient
from shoal.cli.network.client import Command, Pipeline
from shoal.cli.network.command_table import CommandTable
from shoal.cli.network.replies import Reply
from shoal.cli.transfer.copy_digests import copy_digest, has_digest, may_be_hyperloglog
from shoal.cli.transfer.dataset import Batch, Dataset, Value
from shoal.cli.transfer.journal import Entry, Journal, Record
from shoal.cli.transfer.payload_writer import PayloadWriter, Written, is_declined, refusal
from shoal.cli.transfer.request_limits import RequestTooLargeError
from shoal.cli.transfer.retries import temporary_error
from shoal.cli.transfer.staging import Stager
from shoal.cli.transfer.without_dump import read_as_payloads, read_string_as_payload
from shoal.cli.values.digests import read_chunked_digest
from shoal.cli.values.fingerprints import FOOTER_BYTES, UNKNOWN, Fingerprint, expiry_of, payload_digest
from shoal.cli.values.hyperloglogs import MAGIC

_MAX_SCRIPT_BYTES = 1 << 20
_RESTORE_UNCHANGED = f"""
local function read()
    local expiry = redis.pcall('PEXPIRETIME', KEYS[1])
    return redis.call('DUMP', KEYS[1]), type(expiry) == 'number' and math.max(expiry, 0) or 0
end
local payload, expiry = read()
local digest = payload and redis.sha1hex(payload:sub(1, -{FOOTER_BYTES + 1}))
if digest == ARGV[1] and expiry == tonumber(ARGV[2]) then
    redis.call('RESTORE', KEYS[1], unpack(ARGV, 3))
    return {{read()}}
end
""".encode()


class KeyWriter:
    """Writes keys, and reads their fingerprints back, because servers encode values differently."""

    def __init__(self, payloads: PayloadWriter, journal: Journal, stager: Stager) -> None:
        self._payloads = payloads
        self._stager = stager
        self._source = payloads.source
        self._target = payloads.target
        self._journal = journal

    async def write(self, batch: Batch, *, replace: bool, is_created: bool) -> Written:
        """Write a batch without using the source. Raises ReplyError if the target refuses writes."""
        if not batch:
            return Written()
        pending = _pending_record(batch, is_created)
        self._journal.begin_write(pending)
        read_back = (b"DUMP", b"PEXPIRETIME") if batch.expiries else (b"DUMP",)
        written = await self._payloads.write(batch, replace=replace, read_back=read_back)
        if len(written.incarnations) < len(batch):
            pending = _pending_record(batch.only(written.incarnations), is_created)
        self._journal.end_write(_confirmed_record(pending, written, batch))
        if written.refusals:
            raise written.refusals[0]
        return written

    async def write_all(self, batch: Batch, *, replace: bool, is_created: bool) -> Written:
        """Like `write`, and then copy with commands what RESTORE has declined."""
        written = await self.write(batch, replace=replace, is_created=is_created)
        for value in batch.only(written.declined).values():
            async with self._payloads.staged(self._stager, value, written.declined[value.key]) as staged:
                if staged is None:
                    self._journal.remove([value.key])
                else:
                    await self.write_staged(staged, replace=replace, is_created=is_created)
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

    async def adopt(
        self, values: Sequence[Value], incarnations: dict[str, str], earlier: Mapping[bytes, Entry]
    ) -> None:
        """Record keys that were found equal on both sides while the primaries had these `incarnations`."""
        results = await self._target.call({value.key: _read_back_commands(value) for value in values})
        is_confirmed = incarnations == self._target.incarnations
        entries = []
        for value in values:
            incarnation = self._target.incarnation_of(value.key) if is_confirmed else ""
            copy = _pop_fingerprint(value, results[value.key])
            is_ours = value.key in earlier and _is_still_ours(earlier[value.key], value, copy)
            entries.append(Entry(value.key, value.fingerprint, copy, incarnation, is_adopted=not is_ours))
        self._journal.put(entries)

    async def update(self, values: Sequence[Value], entries: Mapping[bytes, Entry]) -> set[bytes]:
        """Overwrite the copies that the entries describe, and return their keys. Other values stay.

        The comparison and the write are atomic. Scripts do that for a whole batch in one round trip. WATCH
        serves for a target without scripts, and for large values.
        """
        copies = await find_copies(self._target, [entries[value.key] for value in values])
        pending = {
            value.key: Entry(value.key, value.fingerprint, copies[value.key])
            for value in values
            if value.key in copies
        }
        self._journal.put(pending.values())
        small = [
            each for each in values if each.key in pending and 0 < len(each.payload) <= _MAX_SCRIPT_BYTES
        ]
        updated = await self._update_by_script(small, pending)
        for value in values:
            is_left = value.key in pending and value.key not in updated
            if is_left and await self._update_watched(value, pending[value.key]):
                updated.add(value.key)
        return updated

    async def _update_by_script(self, values: Sequence[Value], pending: Mapping[bytes, Entry]) -> set[bytes]:
        batch = Batch.of(values)
        incarnations: dict[bytes, str] = {}

        def build(link: KeyClient, keys: list[bytes]) -> Pipeline:
            incarnations.update(dict.fromkeys(keys, self._target.primary_at(link).incarnation))
            _, _, *arguments = self._payloads.restore_template(link, batch, keys, replace=True)
            digests = [pending[key].target.digest.encode() for key in keys]
            expiries = [b"%d" % pending[key].target.expiry_ms for key in keys]
            return CommandTable(
                len(keys), (b"EVAL", _RESTORE_UNCHANGED, b"1", keys, digests, expiries, *arguments)
            )

        (replies,) = await self._target.call_columns(batch.keys, build)
        written = []
        for value in values:
            match replies[value.key]:
                case [bytes() as payload, int() as expiry_ms]:
                    copy = Fingerprint(copy_digest(payload), expiry_ms)
                    written.append(Entry(value.key, value.fingerprint, copy, incarnations[value.key]))
        self._journal.put(written)
        return {entry.key for entry in written}

    async def _update_watched(self, value: Value, pending: Entry) -> bool:
        async def compare_and_write(link: KeyClient) -> bool:
            await link.call_many([("UNWATCH",)])
            await link.call("WATCH", value.key)
            if await _read_copy(link, pending) is None:
                return False
            await link.call("MULTI")  # alone, because without it the write would be unconditional
            commands = [*self._overwrite_commands(link, value), ("EXEC",)]
            replies = await self._target.send(link, commands)
            results = replies[-1] if isinstance(replies[-1], list) else []
            for reply in (*replies, *results):
                if isinstance(reply, ReplyError):
                    raise reply
            if not results:
                return False
            incarnation = self._target.incarnation_of(value.key)
            copy = _pop_fingerprint(value, results)
            self._journal.put([Entry(value.key, value.fingerprint, copy, incarnation)])
            return True

        try:
            return await self._target.on_owner(value.key, compare_and_write)
        except (ReplyError, RequestTooLargeError) as error:
            if isinstance(error, ReplyError) and error.code == "OOM":
                raise
            if value.staged_as or not is_declined(error):
                return False  # the target lacks or forbids one of the commands
            async with self._payloads.staged(self._stager, value, error) as staged:
                return staged is not None and await self._update_watched(staged, pending)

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


def _is_still_ours(entry: Entry, value: Value, copy: Fingerprint) -> bool:
    """Whether an equal key is the one that we wrote, although its payload may differ on one side."""
    has_same_payload = entry.target.digest == copy.digest or entry.source.digest == value.fingerprint.digest
    return has_same_payload and not entry.is_adopted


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
        are_adopted=[False] * size,
    )


def _confirmed_record(pending: Record, written: Written, batch: Batch) -> Record:
    """Add the copies' fingerprints and primaries to the record of keys that were all written."""
    digests = pending.source_digests
    expiries = pending.source_expiries
    copies = written.read_back[0]
    if copies or MAGIC in b"".join(batch.payloads.values()):
        digests = digests.copy()
        expiries = expiries.copy()
        for index, key in enumerate(pending.keys):
            if key in copies:
                digests[index] = _digest(copies[key])
                if expiries[index]:
                    expiries[index] = expiry_of(written.read_back[1][key])
            elif may_be_hyperloglog(batch.payloads[key]):
                digests[index] = copy_digest(batch.payloads[key])
    incarnations = [written.incarnations[key] for key in pending.keys]
    return pending._replace(target_digests=digests, target_expiries=expiries, incarnations=incarnations)


async def read_in_chunks(link: KeyClient, key: bytes) -> Fingerprint:
    """Read the fingerprint of one large key on the target."""
    digest = await read_chunked_digest(link, key)
    replies = await link.call_many([("PEXPIRETIME", key)])
    if error := temporary_error(replies):
        raise error
    return Fingerprint(digest, expiry_of(replies[0]))


async def find_copies(target: Dataset, entries: Sequence[Entry]) -> dict[bytes, Fingerprint]:
    """Return the exact fingerprints of those keys on the target that are still as their entries say."""
    found: dict[bytes, Fingerprint | None] = {}
    dumped = {each.key: each for each in entries if not (each.source.is_chunked or each.target.is_chunked)}
    groups = await target.split(list(dumped))
    for keys in (*groups.small, *([key] for key in groups.large)):
        payloads, expiries = await target.call_each(keys, b"DUMP", b"PEXPIRETIME")
        if refused := [key for key in keys if isinstance(payloads[key], ReplyError)]:
            payloads |= await read_as_payloads(target, refused, inf)
        await target.clock.synchronize(keys[0])
        now_ms = target.clock.now_ms()
        for key in keys:
            found[key] = _match_payload(dumped[key], payloads[key], expiry_of(expiries[key]), now_ms)
    for entry in entries:
        if entry.key not in dumped:
            with suppress(ReplyError):  # the target forbids one of the commands
                found[entry.key] = await target.on_owner(entry.key, partial(_read_copy, entry=entry))
    return {key: fingerprint for key, fingerprint in found.items() if fingerprint}


async def _read_copy(link: KeyClient, entry: Entry) -> Fingerprint | None:
    """Like `find_copies`, for one key, whose digests may be of either kind."""
    if entry.source.is_chunked or entry.target.is_chunked:
        current = await read_in_chunks(link, entry.key)
        if current.digest and current.digest in _expected_digests(entry, current.expiry_ms):
            return current
        if entry.target.is_chunked:
            return None
    payload, expiry = replies = await link.call_many([("DUMP", entry.key), ("PEXPIRETIME", entry.key)])
    if error := temporary_error(replies):
        raise error
    if isinstance(payload, ReplyError):
        payload = await read_string_as_payload(link, entry.key)
    return _match_payload(entry, payload, expiry_of(expiry))


def _match_payload(entry: Entry, payload: Reply, expiry_ms: int, now_ms: int = 0) -> Fingerprint | None:
    if isinstance(payload, bytes) and any(
        has_digest(payload, each, now_ms) for each in _expected_digests(entry, expiry_ms)
    ):
        return Fingerprint(payload_digest(payload), expiry_ms)
    return None


def _expected_digests(entry: Entry, expiry_ms: int) -> list[str]:
    """Return the digests that a key with this expiry can have if the import wrote it."""
    digests = [entry.target.digest] if expiry_ms == entry.target.expiry_ms else []
    if not entry.incarnation:  # the write may have arrived without a confirmation
        digests.append(entry.source.digest)
    return digests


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
    digest = _digest(replies.pop()) if value.payload else value.staged_digest or value.fingerprint.digest
    expiry_ms = expiry_of(replies.pop()) if value.fingerprint.expiry_ms else 0
    return Fingerprint(digest, expiry_ms)


def _digest(reply: Reply) -> str:
    return copy_digest(reply) if isinstance(reply, bytes) else ""
