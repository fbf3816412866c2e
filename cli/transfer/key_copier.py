"""Copy the keys of one database through the tool, and decide about those that the target has or has had.

For such a key, the first rule that applies decides:

1. The journal says that this value has arrived, and the target still has it. With `--replace`, only an
   unfinished import counts.
2. With `--replace`, the key is written.
3. The values and their expiries are equal.
4. The target still has an earlier copy of ours, which is updated, unless the source may have lost data since
   (see lineage.py).
5. Our copy has expired, or a crash has lost it before the import was finished. The key is written again.
6. Otherwise, the key is a conflict, and both sides stay as they are.

A value that has changed on the target need not derive from our copy: the target may have been flushed
between two runs. So it never makes the source's value obsolete.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import aclosing
from functools import partial
from itertools import filterfalse

from shoal.cli.console.output import Printer, text_of
from shoal.cli.errors import ReplyError
from shoal.cli.tasks import with_grace_period
from shoal.cli.transfer.change_filter import ChangeFilter
from shoal.cli.transfer.clock import TOLERANCE_MS
from shoal.cli.transfer.comparison import Comparison
from shoal.cli.transfer.conflicts import Conflicts
from shoal.cli.transfer.copy_digests import copy_digest, have_all_fields_expired
from shoal.cli.transfer.dataset import Batch, Dataset, Value
from shoal.cli.transfer.formats import has_field_ttls
from shoal.cli.transfer.journal import Entry, Journal
from shoal.cli.transfer.key_writer import KeyWriter, find_copies
from shoal.cli.transfer.lineage import Lineage
from shoal.cli.transfer.payload_writer import PayloadWriter
from shoal.cli.transfer.staging import STAGED_TYPES, CannotStageError, Stager
from shoal.cli.values.chunks import CHUNKED_TYPES
from shoal.cli.values.comparison import Kind
from shoal.cli.values.fingerprints import UNKNOWN, payload_digest
from shoal.cli.values.hyperloglogs import MAGIC

_LOST_DATA = "The source may have been restarted or flushed since the last copy, so no key is updated."
GRACE_SECONDS = 3.0
"""After Ctrl-C, a batch gets this long to arrive and be recorded."""


class KeyCopier:
    """The sink of `shoal import`.

    Both sides must have the database selected. Each key that the target can hold ends up in the journal or
    in `conflicts`.
    """

    def __init__(
        self,
        payloads: PayloadWriter,
        journal: Journal,
        conflicts: Conflicts,
        printer: Printer,
        *,
        import_id: str,
        replace: bool,
    ) -> None:
        self._source = payloads.source
        self._target = payloads.target
        self._journal = journal
        self._printer = printer
        self._stager = Stager(self._source, self._target, printer.error, import_id)
        self._unsupported = payloads.unsupported
        self.replaces = replace
        self._writer = KeyWriter(payloads, journal, self._stager)
        self._comparison = Comparison(self._source, self._target, checks_times=True)
        self._conflicts = conflicts
        self._lineage: tuple[dict[str, str], Lineage] | None = None
        """That of the source, and its primaries' incarnations when it was read."""

    async def send(self, batch: Batch) -> Batch:
        """Create the keys that the target lacks, and return the others."""
        undecided = batch.without(self._conflicts.among(batch.payloads))
        return await with_grace_period(GRACE_SECONDS, partial(self._create, undecided))

    async def resolve(self, batch: Batch) -> None:
        await with_grace_period(GRACE_SECONDS, partial(self._copy_batch, batch))

    async def copy_again(self, keys: Sequence[bytes]) -> None:
        """Copy keys of the journal, which may have changed or gone on either side."""
        conflicts = set(self._conflicts.among(keys))
        async with aclosing(self._source.read([key for key in keys if key not in conflicts])) as items:
            async for item in items:
                if isinstance(item, Batch):
                    await with_grace_period(GRACE_SECONDS, partial(self._copy_batch, item))
                else:
                    await self.send_large(item)

    async def _create(self, batch: Batch) -> Batch:
        (exists,) = await self._target.call_each(batch.keys, b"EXISTS")
        others = [key for key, reply in exists.items() if reply != 0]
        written = await self._writer.write(batch.without(others), replace=self.replaces, is_created=True)
        return batch.only([*others, *written.existing, *written.declined])

    async def _copy_batch(self, batch: Batch) -> None:
        """Apply this module's rules to the keys of a batch, also to those that are gone."""
        keys = [*batch.keys, *batch.gone]
        entries = self._journal.find(keys)
        absent = await self._find_absent(keys, entries)
        copies = {key: entry for key, entry in entries.items() if key not in absent}
        self._forget(set(batch.gone), copies)
        deleted = await self._spare_deleted([key for key in batch.payloads if key in absent], entries)
        values = batch.without(deleted).values()
        intact = await self._find_intact(values, copies)
        self._journal.put(copies[value.key] for value in values if value.key in intact)
        new = Batch.of([value for value in values if value.key in absent])
        created = await self._writer.write_all(new, replace=self.replaces, is_created=True)
        taken = [value for value in values if value.key not in absent and value.key not in intact]
        taken += batch.only(created.existing).values()
        if self.replaces:
            await self._writer.write_all(Batch.of(taken), replace=True, is_created=False)
        else:
            await self._update(await self._adopt_equal(taken, copies), copies)

    async def _find_absent(self, keys: Sequence[bytes], entries: Mapping[bytes, Entry]) -> set[bytes]:
        """Return the keys that the target lacks. If it refuses EXISTS, those without an entry count."""
        (exists,) = await self._target.call_each(keys, b"EXISTS")
        return {key for key, reply in exists.items() if reply == 0 or (reply != 1 and key not in entries)}

    async def _spare_deleted(self, absent: Sequence[bytes], entries: Mapping[bytes, Entry]) -> set[bytes]:
        """Record as conflicts those absent keys whose copies the target may have deleted, and return them."""
        copied = [entries[key] for key in absent if key in entries]
        if self.replaces or not copied:
            return set()
        await self._target.clock.synchronize(copied[0].key)
        deleted = {entry.key for entry in copied if self._may_be_deleted(entry)}
        self._add_conflicts(sorted(deleted))
        return deleted

    def _may_be_deleted(self, entry: Entry) -> bool:
        """Whether neither an expiry nor an interrupted import explains that a copy has gone."""
        if entry.is_conflict:
            return True
        now_ms = self._target.clock.now_ms() + TOLERANCE_MS
        expiry_ms = entry.target.expiry_ms or entry.source.expiry_ms  # an old target does not tell its own
        if 0 < expiry_ms <= now_ms or have_all_fields_expired(entry.target.digest, now_ms):
            return False
        if entry.incarnation in self._target.incarnations.values():
            return True
        # The primary has restarted or failed over. After a finished import, clients may have used it before.
        was_never_sent = entry.is_created and not entry.incarnation
        return self._journal.has_finished_copy and entry.run < self._journal.run and not was_never_sent

    def _add_conflicts(self, keys: Sequence[bytes]) -> None:
        self._conflicts.add(keys)
        self._journal.mark_conflicts(keys)

    def _forget(self, gone: set[bytes], copies: Mapping[bytes, Entry]) -> None:
        """Drop the keys that have left the source from the journal, but mark those that the target keeps."""
        now_ms = self._source.clock.now_ms() + self._source.clock.tolerance_ms
        orphans = {key for key in gone & copies.keys() if not 0 < copies[key].source.expiry_ms <= now_ms}
        self._journal.mark_missing(orphans)
        self._journal.remove(gone - orphans)

    async def _find_intact(self, values: Sequence[Value], entries: Mapping[bytes, Entry]) -> set[bytes]:
        """Return the keys that have arrived, and have since changed on neither side."""
        arrived = [
            entry
            for value in values
            if (entry := entries.get(value.key)) and self._has_arrived(value, entry)
            if not self._starts_over(entry)
            if not (entry.is_adopted and entry.source.expiry_ms)  # it may have kept its own expiry
        ]
        return set(await find_copies(self._target, arrived))

    async def _find_trusted(self, entries: Mapping[bytes, Entry]) -> dict[bytes, Entry]:
        """Return the entries whose copies the source's present values derive from."""
        if not entries:
            return {}
        if self._lineage is None or self._lineage[0] != self._source.incarnations:
            self._lineage = self._source.incarnations, await Lineage.read(self._source)
        lineages = {run: self._journal.lineage_of(run) for run in {entry.run for entry in entries.values()}}
        broken = {run for run, then in lineages.items() if then and not self._lineage[1].successors(then)}
        return {key: entry for key, entry in entries.items() if entry.run not in broken}

    def _has_arrived(self, value: Value, entry: Entry) -> bool:
        """Whether this very value was confirmed by a primary that has not restarted or failed over since."""
        is_confirmed = entry.incarnation in self._target.incarnations.values()
        return is_confirmed and self._source.is_same(entry.source, value.fingerprint)

    def _starts_over(self, entry: Entry) -> bool:
        """Whether `--replace` follows a finished copy, and so writes the key again in any case.

        That discards the writes of a trial run, and fills a new search index that sees only later writes.
        """
        return self.replaces and self._journal.is_finished_copy(entry.run)

    async def _adopt_equal(self, values: Sequence[Value], entries: Mapping[bytes, Entry]) -> list[Value]:
        """Record the keys that are equal on both sides, and return those that differ."""
        incarnations = self._target.incarnations
        doubtful = await self._comparison.find_doubtful(Batch.of(values))
        differences = await self._comparison.compare_keys(doubtful)
        # A key that has just vanished on one side is left unconfirmed, so that it is tried again.
        vanished = {key for key, each in differences.items() if each.kind in (Kind.ONLY_IN_A, Kind.ONLY_IN_B)}
        absent = [key for key in vanished if differences[key].kind is Kind.ONLY_IN_A]
        retried = sorted(vanished - await self._spare_deleted(absent, entries))
        self._journal.put(
            entries.get(key, Entry(key, UNKNOWN, UNKNOWN))._replace(incarnation="") for key in retried
        )
        equal = {value.key: value for value in values if value.key not in differences}
        # The doubtful keys were read again. If one has changed, we do not know what the comparison saw.
        reread = [key for key in doubtful if key in equal]
        current = await self._source.dump(reread)
        for key in reread:
            value = equal[key]
            if current.payloads.get(key) != value.payload:
                equal[key] = value._replace(fingerprint=value.fingerprint._replace(digest=UNKNOWN.digest))
        await self._writer.adopt(list(equal.values()), incarnations, await self._find_trusted(entries))
        return [value for value in values if value.key not in equal and value.key not in vanished]

    async def _update(self, values: Sequence[Value], entries: Mapping[bytes, Entry]) -> None:
        """Update our earlier copies, and record the other keys as conflicts."""
        trusted = await self._find_trusted(entries)
        is_withheld = any(value.key in entries and value.key not in trusted for value in values)
        if is_withheld and _LOST_DATA not in self._printer.errors:
            self._printer.error(_LOST_DATA)
        updated = await self._writer.update([value for value in values if value.key in trusted], trusted)
        self._add_conflicts([value.key for value in values if value.key not in updated])

    async def send_large(self, key: bytes) -> None:
        """Copy a key that fits in no batch: in chunks or with DUMP, whichever works."""
        if key in self._conflicts:
            return
        (types,) = await self._source.call_each([key], b"TYPE")
        if types[key] == b"none":
            await self._copy_batch(Batch(gone=[key]))
            return
        # Only DUMP carries all of a stream, such as its consumers' idle times.
        prefers_chunks = types[key] in tuple(CHUNKED_TYPES)
        failure = await self._try_chunks(key) if prefers_chunks else "its type cannot be read in chunks"
        if not failure:
            return
        batch, refusals = await self._source.try_dump([key])
        if not refusals:
            self._printer.warning(f"The source pauses to dump the large key {text_of(key)}: {failure}")
            await self._copy_batch(batch)
            return
        if not prefers_chunks and types[key] in tuple(STAGED_TYPES):
            failure = await self._try_chunks(key)
        if failure:
            self._unsupported.add_failure(
                self._target.database, key, f"DUMP fails ({refusals[key]!s:.80})", failure
            )
            self._journal.remove([key])

    async def _try_chunks(self, key: bytes) -> str:
        """Copy a key with its type's commands. Returns why that has failed, or nothing."""
        failure = None
        try:
            await self._copy_in_chunks(key)
        except (CannotStageError, ReplyError) as error:
            failure = error
        await self._stager.discard(key)
        if self._stager.has_written_field_ttls and self._target.lacks_field_ttls:
            self._unsupported.has_foreign_field_ttls = True
        if isinstance(failure, ReplyError) and failure.code == "OOM":
            raise failure
        return str(failure or "")

    async def _copy_in_chunks(self, key: bytes) -> None:
        """Copy a key through a temporary name, unless the target has an equal or conflicting value."""
        stage_value = partial(self._stager.stage, key)
        entries = self._journal.find([key])
        is_absent = bool(await self._find_absent([key], entries))
        if is_absent and await self._spare_deleted([key], entries):
            return
        if is_absent or self.replaces:
            await self._writer.write_staged(await stage_value(), replace=self.replaces, is_created=is_absent)
            return
        value = Value(key, await self._source.read_in_chunks(key))
        incarnations = self._target.incarnations
        trusted = await self._find_trusted(entries)
        if await self._is_equal_in_chunks(value):
            await self._writer.adopt([value], incarnations, trusted)
        else:
            await self._update([await stage_value() if trusted else value], entries)

    async def _is_equal_in_chunks(self, value: Value) -> bool:
        theirs = await self._target.read_in_chunks(value.key)
        ours = value.fingerprint
        return ours.digest == theirs.digest and not self._comparison.compare_expiries(
            ours.expiry_ms, theirs.expiry_ms
        )


class ChangeFinder:
    """The sink of a repeated import. It only lists the keys that `copy_again` must decide about."""

    def __init__(self, source: Dataset, target: Dataset, changes: ChangeFilter) -> None:
        self._comparison = Comparison(source, target, checks_times=True)
        self._changes = changes

    async def send(self, batch: Batch) -> Batch:
        copies = await self._comparison.read_counterparts(batch)
        ours = list(map(batch.payloads.__getitem__, copies))
        theirs = list(copies.values())
        digests = list(map(payload_digest, ours))
        is_identical = (
            ours == theirs and MAGIC not in b"".join(theirs) and not any(map(has_field_ttls, theirs))
        )
        self._changes.add_scanned(
            list(copies), digests, digests if is_identical else map(copy_digest, theirs)
        )
        return batch.only(filterfalse(copies.__contains__, batch.payloads))

    async def resolve(self, batch: Batch) -> None:
        self._changes.add_changed(batch.keys)

    async def send_large(self, key: bytes) -> None:
        self._changes.add_changed([key])
