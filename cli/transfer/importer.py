"""Import one database: copy all keys, and make sure that the target keeps them.

The keys travel through the tool, so the two servers need not reach each other. A confirmed write can still
vanish: a cache accepts every key and evicts it later, and a failover loses the last writes.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from typing import NamedTuple

from shoal.cli.errors import CliError
from shoal.cli.migration.progress import ProgressDisplay
from shoal.cli.transfer.arrivals import Arrivals
from shoal.cli.transfer.change_filter import open_change_filter
from shoal.cli.transfer.copy_digests import copy_digest
from shoal.cli.transfer.dataset import Dataset
from shoal.cli.transfer.journal import Journal
from shoal.cli.transfer.key_copier import ChangeFinder, KeyCopier
from shoal.cli.transfer.key_writer import find_copies
from shoal.cli.transfer.lineage import Lineage
from shoal.cli.transfer.pipeline import run_pipeline
from shoal.cli.transfer.scan import scan
from shoal.cli.transfer.selection import Selection

_CONFIRMATION_ROUNDS = 10


class Transfer(NamedTuple):
    """A database to import, with its number on each side."""

    source: int
    target: int
    keys: int


class Importer:
    """Imports one database. Call `send`, `confirm` and `list_arrivals`."""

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
        self.linked: list[list[bytes]] = []
        """Groups of time series that compaction rules link. Deleting one key changes the others."""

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
            finder = ChangeFinder(self._source, self._target, changes)
            async with scan(self._source, selection) as key_lists:
                await run_pipeline(self._source, key_lists, finder, progress)
            self.journal.renew_unchanged(changes, self._target.incarnations.values())
            for keys in changes.changed_keys():
                await self._copier.copy_again(keys)

    async def send_again(self) -> None:
        """Copy what has changed among the keys that this run has sent."""
        await self.select()
        for entries in self.journal.batches():
            await self._copier.copy_again([entry.key for entry in entries])

    async def confirm(self) -> None:
        """Copy the keys again that a primary may have lost, because it has restarted or failed over."""
        await self.select()
        for _ in range(_CONFIRMATION_ROUNDS):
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

    async def forget_evicted(self) -> None:
        """Forget this run's copies that the target lacks, so that the next run sends them again."""
        await self.select()
        for entries in self.journal.batches():
            exists = await self._arrivals.look_up([entry.key for entry in entries])
            self.journal.remove(key for key in exists if exists[key] is False)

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
