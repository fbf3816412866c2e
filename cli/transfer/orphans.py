"""Name or delete the orphans of an import: copies on the target whose keys have gone from the source."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from enum import Enum

from shoal.cli.console.output import Json, Printer, text_of
from shoal.cli.console.wording import count
from shoal.cli.errors import ReplyError
from shoal.cli.transfer.dataset import Dataset
from shoal.cli.transfer.deletion import delete_unchanged
from shoal.cli.transfer.journal import Entry, Journal
from shoal.cli.transfer.key_writer import find_copies
from shoal.cli.transfer.lineage import Lineage

_KEYS_PRINTED = 10
_KEYS_LISTED = 1000


class Obstacle(Enum):
    """Why an orphan may not be deleted. The values complete a sentence."""

    NONE = ""
    EMPTY_SOURCE = "the source is empty, so these may be the only copies"
    LOST_DATA = "the source may have been restarted or flushed since, so these may be the only copies"
    EVICTIONS = "the source's statistics do not rule out evictions, so these may be the only copies"
    NOT_OURS = "the target has values that no import wrote"
    REFUSED = "deleting needs DEL on the target, and either EVAL or WATCH and MULTI"


class Orphans:
    """The orphans of all databases. With `prunes`, they are deleted where that is safe."""

    def __init__(self, source: Dataset, target: Dataset, *, prunes: bool) -> None:
        self._source = source
        self._target = target
        self.prunes = prunes
        self._deleted = 0
        self._kept = Counter[Obstacle]()
        self._names: dict[Obstacle, list[str]] = {}

    @property
    def total(self) -> int:
        return self._deleted + self._kept.total()

    async def settle(self, journal: Journal) -> None:
        """Count or delete the orphans of the selected databases. Call this only after a complete scan."""
        if not any(journal.batches_of_missing()):
            return
        is_empty = not await self._source.count_keys()
        for entries in journal.batches_of_missing():
            orphans = [entry for entry in entries if not entry.is_adopted]
            self._keep([entry for entry in entries if entry.is_adopted], Obstacle.NOT_OURS)
            if is_empty:
                self._keep(orphans, Obstacle.EMPTY_SOURCE)
            elif self.prunes:
                await self._delete(journal, await self._find_deleted(journal, orphans))
            else:
                self._keep(await self._find_deleted(journal, orphans), Obstacle.NONE)

    async def _find_deleted(self, journal: Journal, orphans: Sequence[Entry]) -> list[Entry]:
        """Return the orphans that only a client's deletion can explain. Keep the others."""
        await self._source.reload()
        now = await Lineage.read(self._source)
        deleted = []
        for run in sorted({entry.run for entry in orphans}):
            then = journal.lineage_of(run)
            successors = now.successors(then) if then and then.is_known else set()
            entries = [entry for entry in orphans if entry.run == run]
            lost = {each.key: each for each in entries if self._source.owner_of(each.key) not in successors}
            self._keep(list(lost.values()), Obstacle.LOST_DATA)
            others = [entry for entry in entries if entry.key not in lost]
            if then and now.rules_out_evictions_since(then):
                deleted += others
            else:
                self._keep(others, Obstacle.EVICTIONS)
        return deleted

    async def _delete(self, journal: Journal, orphans: Sequence[Entry]) -> None:
        written = {entry.key: entry for entry in orphans}
        chunked = [[key] for key, entry in written.items() if entry.target.is_chunked]
        groups = await self._target.split(
            [key for key, entry in written.items() if not entry.target.is_chunked]
        )
        for keys in (*groups.small, *([key] for key in groups.large), *chunked):
            entries = [written[key] for key in keys]
            try:
                deleted = await self._delete_copies(entries)
            except ReplyError:
                self._keep(entries, Obstacle.REFUSED)
                continue
            journal.remove(deleted)
            self._deleted += len(deleted)
            self._keep([entry for entry in entries if entry.key not in deleted], Obstacle.NOT_OURS)

    async def _delete_copies(self, entries: Sequence[Entry]) -> set[bytes]:
        """Delete the keys that are as we wrote them, and return them."""
        if entries[0].target.is_chunked:
            current = {entries[0].key: await self._target.read_in_chunks(entries[0].key)}
        else:
            batch = await self._target.dump([entry.key for entry in entries])
            current = {value.key: value.fingerprint for value in batch.values()}
        copies = await find_copies(self._target, entries)
        intact = [
            Entry(key, fingerprint, fingerprint)
            for key, fingerprint in current.items()
            if key in copies and copies[key].digest == fingerprint.digest
        ]
        changed = await delete_unchanged(self._target, intact)
        return {entry.key for entry in intact} - {entry.key for entry in changed}

    def _keep(self, entries: Sequence[Entry], obstacle: Obstacle) -> None:
        if entries:
            self._kept[obstacle] += len(entries)
            names = self._names.setdefault(obstacle, [])
            names += sorted(text_of(entry.key) for entry in entries[: _KEYS_LISTED - len(names)])

    def report(self, printer: Printer) -> None:
        if self._deleted:
            printer.line(
                f"Deleted {count(self._deleted, 'key')} from the target that the source no longer has."
            )
        for obstacle, total in self._kept.items():
            kept = f"They stay, because {obstacle.value}. Delete them on the target if they are obsolete."
            printer.error(
                f"The target keeps {count(total, 'key')} that the source has deleted or lost since the copy, "
                f"such as {', '.join(self._names[obstacle][:_KEYS_PRINTED])}. "
                + (kept if obstacle.value else "Add --prune to delete them.")
            )

    def fields(self) -> dict[str, Json]:
        names = [name for names in self._names.values() for name in names][:_KEYS_LISTED]
        return {"pruned_keys": self._deleted, "orphaned_keys": self._kept.total(), "orphaned": names}
