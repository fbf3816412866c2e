"""Copy the keys of one database through the tool, and decide about those that the target has already.

For such a key, the first rule that applies decides:

1. The journal says that this value has arrived, and the target still has it. With `--replace`, only an
   unfinished import counts.
2. With `--replace`, the key is overwritten, unless it is recreated (see moved_keys.py), or a move finds that
   only the target has changed it.
3. The values are equal.
4. The target still has an earlier copy of ours, which is updated, unless the key is recreated or the
   source may have lost data since (see lineage.py).
5. Otherwise, the key is a conflict, and both sides keep their values.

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
from shoal.cli.network.client import Command
from shoal.cli.tasks import with_grace_period
from shoal.cli.transfer.change_filter import ChangeFilter
from shoal.cli.transfer.clock import TOLERANCE_MS
from shoal.cli.transfer.comparison import Comparison
from shoal.cli.transfer.conflicts import Conflicts, Replace
from shoal.cli.transfer.copy_digests import copy_digest
from shoal.cli.transfer.dataset import Batch, Dataset, Value
from shoal.cli.transfer.formats import has_field_ttls
from shoal.cli.transfer.journal import Entry, Journal
from shoal.cli.transfer.key_writer import KeyWriter, find_copies, read_in_chunks
from shoal.cli.transfer.lineage import Lineage
from shoal.cli.transfer.payload_writer import PayloadWriter
from shoal.cli.transfer.staging import STAGED_TYPES, CannotStageError, Stager
from shoal.cli.values.chunks import CHUNKED_TYPES
from shoal.cli.values.comparison import Kind
from shoal.cli.values.fingerprints import UNKNOWN, payload_digest
from shoal.cli.values.hyperloglogs import MAGIC

_FEW_KEYS = 200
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
        replace: Replace,
        moves: bool,
    ) -> None:
        self._source = payloads.source
        self._target = payloads.target
        self._journal = journal
        self._printer = printer
        self._stager = Stager(self._source, self._target, printer.warning, import_id)
        self._unsupported = payloads.unsupported
        self.replaces = replace is not Replace.NONE
        self._spares_moved = replace is not Replace.ALL
        self._moves = moves
        self._writer = KeyWriter(payloads, journal, self._stager)
        self._comparison = Comparison(self._source, self._target)
        self._conflicts = conflicts
        self._lineage: tuple[dict[str, str], Lineage] | None = None
        """That of the source, and its primaries' incarnations when it was read."""
        self._has_warned_of_restart = False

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
        values = batch.values()
        moved = self._find_moved(keys)
        present = await self._find_present(keys)
        entries = self._journal.find(sorted(present - moved))
        self._forget(set(batch.gone), entries)
        intact = await self._find_intact(values, entries)
        absent: list[Value] = []
        replaced: list[Value] = []
        doubtful: list[Value] = []
        arrived: list[Entry] = []
        for value in values:
            entry = entries.get(value.key)
            if value.key not in present:
                absent.append(value)
            elif entry and value.key in intact:
                arrived.append(entry)
            elif value.key not in moved and self._may_replace(value, entry):
                replaced.append(value)
            else:
                doubtful.append(value)
        self._journal.put(arrived)
        self._note_absent([value.key for value in absent])
        # If the target refuses EXISTS, all keys seem absent.
        replace = self.replaces and moved.isdisjoint(value.key for value in absent)
        created = await self._writer.write_all(Batch.of(absent), replace=replace, is_created=True)
        for value in batch.only(created.existing).values():
            (replaced if self.replaces and value.key not in moved else doubtful).append(value)
        await self._writer.write_all(Batch.of(replaced), replace=True, is_created=False)
        trusted = await self._find_trusted(entries)
        await self._update(await self._adopt_equal(doubtful, trusted), trusted)

    def _note_absent(self, keys: Sequence[bytes]) -> None:
        if not self.replaces:  # which asks for the target's changes to be undone
            self._journal.note_absent(keys)

    def _find_moved(self, keys: Sequence[bytes]) -> set[bytes]:
        """Return the keys that must not be overwritten, because the target has the only copy of a move."""
        return self._journal.moved.among(keys) if self._spares_moved else set()

    async def _find_present(self, keys: Sequence[bytes]) -> set[bytes]:
        (exists,) = await self._target.call_each(keys, b"EXISTS")
        return {key for key, reply in exists.items() if reply == 1}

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
        if broken and not self._has_warned_of_restart:
            self._has_warned_of_restart = True
            self._printer.warning(
                "The source may have been restarted or flushed since the last copy, so no key is updated."
            )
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

    def _may_replace(self, value: Value, entry: Entry | None) -> bool:
        """Whether `--replace` applies. A move spares a value that a client has written since we sent ours."""
        if entry and self._moves and not self._starts_over(entry):
            was_created = entry.is_created and self._source.is_same(entry.source, value.fingerprint)
            if was_created or self._has_arrived(value, entry):
                return False
        return self.replaces

    async def _adopt_equal(self, values: Sequence[Value], entries: Mapping[bytes, Entry]) -> list[Value]:
        """Record the keys that are equal on both sides, and return those that differ."""
        incarnations = self._target.incarnations
        doubtful = await self._comparison.find_doubtful(Batch.of(values))
        differences = await self._comparison.compare_keys(doubtful)
        # A key that has just vanished on one side is left unconfirmed, so that it is tried again.
        vanished = {key for key, each in differences.items() if each.kind in (Kind.ONLY_IN_A, Kind.ONLY_IN_B)}
        unconfirmed = (entries.get(key, Entry(key, UNKNOWN, UNKNOWN)) for key in sorted(vanished))
        self._journal.put(entry._replace(incarnation="") for entry in unconfirmed)
        equal = {value.key: value for value in values if value.key not in differences}
        # The doubtful keys were read again. If one has changed, we do not know what the comparison saw.
        reread = [key for key in doubtful if key in equal]
        current = await self._source.dump(reread)
        for key in reread:
            value = equal[key]
            if current.payloads.get(key) != value.payload:
                equal[key] = value._replace(fingerprint=value.fingerprint._replace(digest=UNKNOWN.digest))
        await self._adopt(list(equal.values()), incarnations, entries)
        return [value for value in values if value.key not in equal and value.key not in vanished]

    async def _adopt(
        self, equal: Sequence[Value], incarnations: dict[str, str], entries: Mapping[bytes, Entry]
    ) -> None:
        with_own_expiry = await self._find_own_expiries(equal, entries)
        await self._copy_expiries(equal, entries, with_own_expiry)
        await self._writer.adopt(equal, incarnations, entries, with_own_expiry)

    async def _find_own_expiries(self, equal: Sequence[Value], entries: Mapping[bytes, Entry]) -> set[bytes]:
        """Return the keys that a client of the target has given another expiry than the source has."""
        wanted = {
            value.key: value.fingerprint.expiry_ms
            for value in equal
            if value.fingerprint.expiry_ms and value.key in entries and entries[value.key].incarnation
        }
        (replies,) = await self._target.call_each(list(wanted), b"PEXPIRETIME")
        return {
            key
            for key, reply in replies.items()
            if isinstance(reply, int) and reply != entries[key].target.expiry_ms
            if abs(reply - wanted[key]) > TOLERANCE_MS
        }

    async def _copy_expiries(
        self, equal: Sequence[Value], entries: Mapping[bytes, Entry], with_own_expiry: set[bytes]
    ) -> None:
        """Give equal keys the source's expiry, if they move or if only the source has changed it."""
        requests: dict[bytes, list[Command]] = {}
        for value in equal:
            expiry_ms = value.fingerprint.expiry_ms
            entry = entries.get(value.key)
            if entry is None:
                is_due = self._moves
            else:
                may_lack_it = not entry.is_created and (self._moves or not entry.incarnation)
                has_changed = not self._source.clock.is_same_expiry(entry.source.expiry_ms, expiry_ms)
                is_due = may_lack_it or (has_changed and value.key not in with_own_expiry)
            if expiry_ms and is_due:
                requests[value.key] = [("PEXPIRE", value.key, self._source.clock.ttl_ms(expiry_ms))]
        for key, (reply,) in (await self._target.call(requests)).items():
            if isinstance(reply, ReplyError):
                raise ReplyError(f"{reply} (setting the expiry of {text_of(key)} on the target)")

    async def _update(self, values: Sequence[Value], entries: Mapping[bytes, Entry]) -> None:
        """Update our earlier copies, and record the other keys as conflicts."""
        updated = await self._writer.update([value for value in values if value.key in entries], entries)
        conflicts = [value.key for value in values if value.key not in updated]
        recreated = self._find_moved(conflicts)
        self._conflicts.add(recreated, are_recreated=True)
        self._conflicts.add(conflicts)
        self._journal.remove(conflicts)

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
        is_moved = bool(self._find_moved([key]))
        if not await self._find_present([key]):
            self._note_absent([key])
            replace = self.replaces and not is_moved
            await self._writer.write_staged(await stage_value(), replace=replace, is_created=True)
            return
        value = Value(key, await self._source.read_in_chunks(key))
        entries = {} if is_moved else self._journal.find([key])
        entry = entries.get(key)
        incarnations = self._target.incarnations
        if not is_moved and self._may_replace(value, entry):
            await self._writer.write_staged(await stage_value(), replace=True, is_created=False)
        elif await self._is_equal_in_chunks(value):
            await self._adopt([value], incarnations, entries)
        else:
            trusted = await self._find_trusted(entries)
            await self._update([await stage_value() if trusted else value], trusted)

    async def _is_equal_in_chunks(self, value: Value) -> bool:
        ours = value.fingerprint
        theirs = await self._target.on_owner(value.key, partial(read_in_chunks, key=value.key))
        return ours.digest == theirs.digest and bool(ours.expiry_ms) == bool(theirs.expiry_ms)


class ChangeFinder:
    """The sink of a repeated import. It creates batches of new keys, and leaves the rest to `copy_again`."""

    def __init__(self, copier: KeyCopier, source: Dataset, target: Dataset, changes: ChangeFilter) -> None:
        self._copier = copier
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
        rest = batch.only(filterfalse(copies.__contains__, batch.payloads))
        # A few keys are not worth their own round trips. They join a later batch.
        return await self._copier.send(rest) if len(rest) > _FEW_KEYS else rest

    async def resolve(self, batch: Batch) -> None:
        self._changes.add_changed(batch.keys)

    async def send_large(self, key: bytes) -> None:
        self._changes.add_changed([key])
