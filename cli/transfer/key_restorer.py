"""The sink of `shoal restore`: write the keys of snapshots, and compare those that exist already."""

from __future__ import annotations

import secrets
from collections.abc import AsyncIterable
from contextlib import aclosing

from shoal.cli.errors import CliError, ReplyError
from shoal.cli.network.client import Command
from shoal.cli.topology.discovery import expect_integer
from shoal.cli.transfer.arrivals import Arrivals
from shoal.cli.transfer.comparison import Comparison
from shoal.cli.transfer.conflicts import Conflicts
from shoal.cli.transfer.dataset import Batch, Dataset, Value
from shoal.cli.transfer.payload_writer import PayloadWriter, refusal
from shoal.cli.transfer.pipeline import run_pipeline
from shoal.cli.transfer.router import process_of
from shoal.cli.transfer.scan import KeyLists, scan
from shoal.cli.transfer.staging import Stager
from shoal.cli.values.comparison import Kind
from shoal.cluster.slot_sets import ALL_SLOTS
from shoal.cluster.slots import key_slot


class KeyRestorer:
    """Copies keys from the server that holds a snapshot. They do not change, so it needs no journal."""

    def __init__(
        self,
        source: Dataset,
        target: Dataset,
        arrivals: Arrivals,
        conflicts: Conflicts,
        *,
        replace: bool,
        dry_run: bool,
    ) -> None:
        self.source = source
        self.target = target
        self._arrivals = arrivals
        self._replace = replace
        self._dry_run = dry_run
        self._writer = PayloadWriter(source, target, keeps_times=True)
        self._stager = Stager(source, target, lambda _: None, secrets.token_hex(8))  # no key changes
        self._declined: dict[bytes, CliError] = {}
        """The keys of the current batch that RESTORE has not taken."""
        self._comparison = Comparison(source, target)
        self._overlap = 0
        self._seen: set[tuple[int, bytes]] = set()
        """The restored keys that a later snapshot may have too, with their databases."""
        self._receivers: dict[int, set[str]] = {}
        """For each database, the incarnations that have confirmed writes."""
        self.restored = 0
        self.conflicts = conflicts
        self.disputed: list[bytes] = []
        """The keys that have different values in two snapshots."""
        self.unsupported = self._writer.unsupported

    async def restore(self, slots: int, overlap: int) -> None:
        """Copy the selected database's keys in `slots`. Those in `overlap` may be in several snapshots."""
        self._overlap = overlap
        async with scan(self.source) as key_lists, aclosing(_in_slots(key_lists, slots)) as chosen:
            await run_pipeline(self.source, chosen, self)

    async def confirm(self) -> None:
        """Raise CliError if a primary that got keys has been replaced, which may have lost them."""
        for database, receivers in self._receivers.items():
            await self.target.select(database)
            if set(map(process_of, receivers)) - set(map(process_of, self.target.incarnations.values())):
                raise CliError("a primary of the target has restarted or been replaced, so it may lack keys")

    async def send(self, batch: Batch) -> Batch:
        repeated = self._repeated(batch)
        new = batch.without(repeated)
        if self._dry_run:
            (exists,) = await self.target.call_each(new.keys, b"EXISTS")
            existing = [key for key, reply in exists.items() if expect_integer(reply, "comparing")]
        else:
            existing = await self._write(new)
        doubtful = await self._comparison.find_doubtful(new.only(existing))
        self._record(new.without([*doubtful, *self._declined]))
        return batch.only([*repeated, *doubtful, *self._declined])

    async def resolve(self, batch: Batch) -> None:
        repeated = batch.only(self._repeated(batch))
        created, left_out = await self._write_declined(batch)
        self._record(batch.only(created))
        existing = batch.without([*repeated.keys, *created, *left_out])
        differing = await self._find_differing(existing)
        self.conflicts.add(differing)
        self._record(existing.without(differing))
        if not self._dry_run:  # otherwise the target lacks the earlier value to compare with
            self.disputed += await self._find_differing(repeated)
            if self._replace:
                await self._write(repeated)
                await self._write_declined(repeated)

    async def send_large(self, key: bytes) -> None:
        """Send the key as a batch of its own. No client waits for the server that dumps it."""
        await self.resolve(await self.send(await self.source.dump([key])))

    def _repeated(self, batch: Batch) -> list[bytes]:
        return [key for key in batch.keys if (self.target.database, key) in self._seen] if self._seen else []

    async def _write(self, batch: Batch) -> list[bytes]:
        """Write keys, and return those that exist already. Call `_write_declined` afterwards."""
        written = await self._writer.write(batch, replace=self._replace)
        if written.refusals:
            raise written.refusals[0]
        self._receivers.setdefault(self.target.database, set()).update(written.incarnations.values())
        self._declined = written.declined
        return written.existing

    async def _write_declined(self, batch: Batch) -> tuple[list[bytes], list[bytes]]:
        """Write with commands what RESTORE has declined. Returns the keys written, and those left out."""
        written = []
        left_out = []
        for value in batch.only(self._declined).values():
            async with self._writer.staged(self._stager, value, self._declined.pop(value.key)) as staged:
                if staged is None:
                    left_out.append(value.key)
                elif await self._rename(staged, batch.expiries.get(value.key)):
                    written.append(value.key)
        return written, left_out

    async def _rename(self, value: Value, expiry_ms: int | None) -> bool:
        """Give a staged value its real name. Returns False if that is taken."""
        key, name = value.key, value.staged_as
        self._receivers.setdefault(self.target.database, set()).add(self.target.incarnation_of(key))
        commands: list[Command] = [
            ("PEXPIREAT", name, expiry_ms) if expiry_ms else ("PERSIST", name),
            ("RENAME" if self._replace else "RENAMENX", name, key),
        ]
        replies = (await self.target.call({key: commands}))[key]
        for reply in replies:
            if isinstance(reply, ReplyError):
                raise refusal(key, reply)
        return replies[-1] != 0

    async def _find_differing(self, batch: Batch) -> list[bytes]:
        differences = await self._comparison.compare_keys(batch.keys)
        return [key for key, each in differences.items() if each.kind not in (Kind.ONLY_IN_A, Kind.ONLY_IN_B)]

    def _record(self, batch: Batch) -> None:
        """Count keys that now have the backup's value."""
        database = self.target.database
        self.restored += len(batch)
        self._arrivals.add(dict.fromkeys(batch.payloads, 0) | batch.expiries)
        if self._overlap:
            self._seen.update((database, key) for key in batch.keys if self._overlap >> key_slot(key) & 1)


async def _in_slots(key_lists: AsyncIterable[list[bytes]], slots: int) -> KeyLists:
    async for keys in key_lists:
        yield keys if slots == ALL_SLOTS else [key for key in keys if slots >> key_slot(key) & 1]
