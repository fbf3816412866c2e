"""Import one database: copy all keys, make sure that the target keeps them, and only then delete them.

The keys travel through the tool, so the two servers need not reach each other.

A confirmed write can still vanish: a cache accepts every key and evicts it later, and a failover loses the
last writes. So the source keeps everything until the target and its replicas have everything.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from functools import partial
from typing import NamedTuple

from shoal.cli.errors import CliError, ReplyError
from shoal.cli.migration.progress import ProgressDisplay
from shoal.cli.tasks import with_grace_period
from shoal.cli.transfer.arrivals import Arrivals
from shoal.cli.transfer.change_filter import open_change_filter
from shoal.cli.transfer.copy_digests import copy_digest
from shoal.cli.transfer.dataset import Dataset
from shoal.cli.transfer.journal import Entry, Journal
from shoal.cli.transfer.key_copier import GRACE_SECONDS, ChangeFinder, KeyCopier
from shoal.cli.transfer.key_writer import find_copies
from shoal.cli.transfer.lineage import Lineage
from shoal.cli.transfer.pipeline import run_pipeline
from shoal.cli.transfer.scan import scan
from shoal.cli.transfer.selection import Selection
from shoal.cli.transfer.source_deletion import DeletionRefusedError, compare_with_source, delete_unchanged

TARGET_IS_FULL = "the target is full."
_UNCONFIRMED = "the target refuses EXISTS for them, so it may not hold them."
_CANNOT_DELETE = "a move needs DEL there, and either EVAL or WATCH and MULTI: "
_CONFIRMATION_ROUNDS = 10
_DELETION_ROUNDS = 3


class Transfer(NamedTuple):
    """A database to import, with its number on each side."""

    source: int
    target: int
    keys: int


class Importer:
    """Imports one database.

    Call `send`, `confirm` and `list_arrivals`, and then `delete_copied` for a move.
    """

    def __init__(
        self,
        transfer: Transfer,
        source: Dataset,
        target: Dataset,
        journal: Journal,
        copier: KeyCopier,
        arrivals: Arrivals,
    ) -> None:
        self.transfer = transfer
        self.journal = journal
        self._source = source
        self._target = target
        self._copier = copier
        self._arrivals = arrivals
        self.has_moved_keys = False
        self.linked: list[list[bytes]] = []
        """Groups of time series that compaction rules link. Deleting one key changes the others."""
        self.why_kept = ""
        """Why the source keeps keys that were to be moved, and have not changed."""

    async def select(self) -> None:
        await self._source.select(self.transfer.source)
        await self._target.select(self.transfer.target)

    async def send(self, selection: Selection, progress: ProgressDisplay) -> None:
        """Copy every key of the selection."""
        await self.select()
        self.journal.begin_run(await Lineage.read(self._source))
        if self.journal.has_earlier_runs and not self._copier.replaces:
            await self._send_changes(selection, progress)
        else:
            async with scan(self._source, selection) as key_lists:
                await run_pipeline(self._source, key_lists, self._copier, progress)
        for entries in self.journal.batches_of_earlier_runs():  # to notice those that are gone
            await self._copier.copy_again(selection.matching([entry.key for entry in entries]))

    async def _send_changes(self, selection: Selection, progress: ProgressDisplay) -> None:
        with open_change_filter() as changes:
            finder = ChangeFinder(self._copier, self._source, self._target, changes)
            async with scan(self._source, selection) as key_lists:
                await run_pipeline(self._source, key_lists, finder, progress)
            self.journal.renew_unchanged(changes, self._target.incarnations.values())
            for keys in changes.changed_keys():
                await self._copier.copy_again(keys)

    async def confirm(self, *, with_replicas: bool) -> None:
        """Copy the keys again that a primary may have lost, because it has restarted or failed over."""
        await self.select()
        for _ in range(_CONFIRMATION_ROUNDS):
            if with_replicas:
                await self._target.wait_for_replicas()
            await self._target.reload()
            is_confirmed = True
            for entries in self.journal.batches(except_incarnations=self._target.incarnations.values()):
                is_confirmed = False
                await self._copier.copy_again([entry.key for entry in entries])
            if is_confirmed:
                return
        raise CliError("the target keeps restarting or failing over, so it may not hold all keys")

    async def check_receivers(self) -> None:
        """Raise CliError if a primary that got keys has restarted or failed over since `confirm`."""
        await self.select()
        if any(self.journal.batches(except_incarnations=self._target.incarnations.values())):
            raise CliError("a primary of the target has restarted or been replaced, so it may lack keys")

    def list_arrivals(self, *, trusts_scan: bool) -> None:
        """Tell `Arrivals` which keys the target should hold.

        With `trusts_scan`, it need not look up again the keys that a repetition has just found there.
        """
        for expiries in self.journal.expiries(with_unchanged=not trusts_scan):
            self._arrivals.add(expiries)
        if trusts_scan:
            self._arrivals.known_held += self.journal.unchanged_keys

    @asynccontextmanager
    async def changing_copies(self, keys: Sequence[bytes]) -> AsyncIterator[None]:
        """Record the payloads that a command of ours gives to some copies, so that they stay our copies."""
        entries = [each for each in self.journal.find(keys).values() if each.run == self.journal.run]
        intact = await find_copies(self._target, entries)
        yield
        batch, _ = await self._target.try_dump(list(intact))
        self.journal.put(
            each._replace(target=each.target._replace(digest=copy_digest(batch.payloads[each.key])))
            for each in entries
            if each.key in batch.payloads
        )

    async def delete_copied(self, progress: ProgressDisplay) -> None:
        """Delete the keys that the target holds. Those that have changed are copied again, a few times."""
        await self.select()
        skipped = {key for group in self.linked for key in group}
        for _ in range(_DELETION_ROUNDS):
            self.why_kept = ""
            for entries in self.journal.batches():
                held = await self._find_held([entry for entry in entries if entry.key not in skipped])
                if self.why_kept == TARGET_IS_FULL:
                    return
                skipped |= await self._delete_or_copy_again(held, progress)
            if not any(self.journal.batches()):
                return
            await self.confirm(with_replicas=True)
        for group in self.linked:
            await self._delete_together(group, progress)

    async def _find_held(self, entries: Sequence[Entry]) -> dict[bytes, Entry]:
        """Return the entries whose keys are safe on the target, and remove those whose copies are gone."""
        exists = await self._arrivals.look_up([entry.key for entry in entries])
        if await self._arrivals.is_evicting():
            self.why_kept = TARGET_IS_FULL
            return {}
        if None in exists.values():
            self.why_kept = _UNCONFIRMED
        incarnations = set(self._target.incarnations.values())
        confirmed = [entry for entry in entries if entry.incarnation in incarnations]
        self.journal.remove(entry.key for entry in confirmed if exists[entry.key] is False)
        return {entry.key: entry for entry in confirmed if exists[entry.key]}

    async def _delete_or_copy_again(self, held: dict[bytes, Entry], progress: ProgressDisplay) -> set[bytes]:
        """Delete the unchanged keys from the source, and copy the changed small ones again.

        Returns the large keys that have changed. Reading those again and again would burden the source.
        """
        batches = await self._source.split(list(held))
        for batch in batches.small:
            entries = [held[key] for key in batch]
            changed = await with_grace_period(GRACE_SECONDS, partial(self._delete, entries, progress))
            await self._copier.copy_again([entry.key for entry in changed])
        return {key for key in batches.large if await self._delete([held[key]], progress)}

    async def _delete_together(self, keys: Sequence[bytes], progress: ProgressDisplay) -> None:
        """Delete linked keys unless one has changed, so that a later import still finds their rules."""
        held = await self._find_held(list(self.journal.find(keys).values()))
        unchanged, _ = await compare_with_source(self._source, list(held.values()))
        if len(unchanged) == len(keys):
            await self._delete(unchanged, progress)

    async def _delete(self, entries: Sequence[Entry], progress: ProgressDisplay) -> list[Entry]:
        """Delete one batch from the source, and return the keys that have changed.

        The keys are recorded as moved first, so that a later run knows them even if this one is killed.
        Putting an entry back undoes that.
        """
        self.journal.moved.add(entry.key for entry in entries)
        self.journal.remove(entry.key for entry in entries)
        try:
            changed = await delete_unchanged(self._source, entries)
        except ReplyError as error:
            self.why_kept = _CANNOT_DELETE + str(error)
            # A full source refuses transactions, but may have room in the next round.
            unchanged, _ = await compare_with_source(self._source, entries)
            untouched = error.untouched if isinstance(error, DeletionRefusedError) else []
            self.journal.put({entry.key: entry for entry in (*unchanged, *untouched)}.values())
            return []
        self.journal.put(changed)
        self.has_moved_keys |= len(changed) < len(entries)
        progress.keys(len(entries) - len(changed))
        return changed
