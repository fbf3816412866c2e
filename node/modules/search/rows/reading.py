"""Reads the matches of an aggregation in batches, while other clients go on writing.

How it arises: between two batches, a document can change, be deleted, or move to another shard, and a new
one can take its id.
Why it matters: its row could have values that do not match the query, or belong to another key. A document
that has moved would be in no shard's answer.
The rule: the index reports each such change. A match that is still unread is skipped, and its key is set
aside. At the end, the query runs again for those keys alone, on all shards.
Why it is right: a key is either read or set aside, so it has at most one row. A later round reads its first
batch without a pause after the matching, so each leaves fewer keys.

For a cursor in a cluster, a shard also sets aside what remains after a fixed amount of work. So the node that
was asked holds keys instead of rows, and fetches the rows as the pages need them.

`yield None` lets other clients run. `budget.work` is the work so far, and `budget.size` the memory that is
held. `first` is the aggregation's first stage, if that is a SORTBY or LIMIT.
"""

from __future__ import annotations

import math

import numpy as np

from shoal.node.modules.search.aggregation.batches import (
    MAX_ROWS,
    ROWS_PER_UNIT,
    Batch,
    Column,
    Stream,
    picked,
    rows_per_batch,
)
from shoal.node.modules.search.aggregation.sorting import Arrange
from shoal.node.modules.search.aggregation.values import VALUE_BYTES
from shoal.node.modules.search.index.parts import NO_IDS, Ids, Mask, Numbers
from shoal.node.modules.search.index.search_index import SearchIndex
from shoal.node.modules.search.rows.loading import Loader
from shoal.node.modules.search.visibility import Visibility
from shoal.plugin import Budget, CommandError

FIRST_DOCUMENTS = 12
BATCH_UNITS = 2048
"""The number of documents in a batch follows the work that the last one took."""
MAX_LOADED_LATE = 100

_PAGE_BYTES = 4096
_NO_FLAGS: Mask = np.zeros(0, np.bool_)


class Reader:
    """Reads the matches of one round in batches, and sets aside those that change before they are read."""

    def __init__(self, index: SearchIndex, ids: Ids, visibility: Visibility, budget: Budget) -> None:
        self.index = index
        self.visibility = visibility
        self._budget = budget
        self.most_work = math.inf
        """Once the budget has spent more, the unread matches are set aside."""
        self.total = len(ids)
        """The matches that the client may see. At the end, those that were skipped are subtracted."""
        self._set_aside: list[bytes] = []
        self._skipped = self._held = 0
        self._error: str | None = None
        self._runs: list[Ids] = [ids]
        """The unread ids, from the last run to the first."""
        self._is_unread = _NO_FLAGS
        """By id. It stays empty if one batch has all matches, because no write can come before that."""
        self._given: dict[bytes, Numbers] = {}

    def _track_unread(self) -> None:
        """Start to record which matches are unread, which is needed before the first pause."""
        (ids,) = self._runs
        self._hold(4 * len(ids) + self._dense_bytes(1))
        self._runs = [ids.astype(np.int32)]
        self._is_unread = np.zeros(len(self.index.keys), np.bool_)
        self._is_unread[ids] = True

    def _dense_bytes(self, each: int) -> int:
        """Estimate the memory of an array by id with `each` bytes per element. Only written pages count."""
        return min(each * len(self.index.keys), _PAGE_BYTES * self.total)

    def _hold(self, size: int) -> None:
        self._held += size
        self._budget.hold(size)

    def give(self, name: bytes, numbers: Numbers | float) -> None:
        """Add a column that the query has computed, in the order of the ids."""
        self._hold(self._dense_bytes(8))
        self._given[name] = np.empty(len(self.index.keys))
        self._given[name][self._runs[0]] = numbers

    # --- changes -----------------------------------------------------------------------------------

    def changed(self, id_: int, key: bytes) -> None:
        """Handle a document that changes or leaves the index: if it is an unread match, set its key aside.

        A removed key is set aside too. It may be written again, or arrive on another shard.
        """
        if id_ >= len(self._is_unread) or not self._is_unread[id_]:
            return
        self._is_unread[id_] = False
        self._skipped += 1
        if self._error is None and self.visibility.covers(key):
            self._set_aside.append(key)
            try:
                self._hold(VALUE_BYTES + len(key))
            except CommandError as error:  # the query fails, and not the write
                self._error = str(error)

    def _unread(self, ids: Ids) -> Ids:
        """Return the ids without those that have been skipped."""
        return ids[self._is_unread[ids]] if self._skipped else ids

    def _without(self, ids: Ids, is_kept: Mask) -> Ids:
        """Return the ids that are kept. The others no longer count as matches."""
        if not (dropped := len(ids) - int(np.count_nonzero(is_kept))):
            return ids
        self.total -= dropped
        self._is_unread[ids[~is_kept]] = False
        kept: Ids = ids[is_kept]
        return kept

    def finish(self) -> list[bytes]:
        """End the round after its last row, and return the keys for the next one."""
        if self._error is not None:
            raise CommandError(self._error)
        self.total -= self._skipped
        self._budget.release(self._held)
        return self._set_aside

    # --- rows --------------------------------------------------------------------------------------

    def rows(self, loader: Loader, *, oldest_first: bool, most: int, first: Arrange | None) -> Stream:
        """Yield the matches as batches of at most `most` rows, with pauses between them.

        If the `first` stage wants a few rows, sorted by values that the index has, only the best of each
        batch are loaded. When documents have to be read, the size of a batch adapts to the work that the last
        one took. Once the budget exceeds `most_work`, the remaining matches are set aside.
        """
        if first is not None and not self._can_choose(first, loader):
            first = None
        reads_documents = loader.needs_documents and first is None
        most = min(most, rows_per_batch(0 if first else len(loader.names)))
        most = min(most, loader.most_documents) if reads_documents else most
        size = min(FIRST_DOCUMENTS, most) if reads_documents else most
        budget = self._budget
        hides_some = self.visibility.hides_some
        # One batch has all matches and is loaded before any pause, so no change needs to be tracked.
        if self.total <= size and not hides_some:
            size_before = budget.size
            batch = self._loaded(self._oldest() if oldest_first else self._runs.pop(), loader, first)
            held = budget.size - size_before
            if batch.count:
                yield batch
            budget.release(held)
            return
        self._track_unread()
        if hides_some and self.total > MAX_ROWS:
            yield from self._drop_invisible()
        elif hides_some:
            self._runs = [self._without(self._runs[0], self.visibility.accept(self._runs[0]))]
        while self._runs:
            run = self._oldest() if oldest_first else self._runs.pop()
            start = 0
            while start < len(run):
                ids = run[start : start + size]
                start += size
                work_before = budget.work
                size_before = budget.size
                batch = self._batch(self._unread(ids.astype(np.int64)), loader, first)
                work = budget.work - work_before
                held = budget.size - size_before
                if reads_documents:
                    size = max(min(BATCH_UNITS * size // (work + 1), 4 * size, most), 1)
                if batch.count:
                    yield batch
                budget.release(held)
                yield None
                if budget.work > self.most_work:
                    yield from self._postpone([run[start:], *reversed(self._runs)])
                    return
            yield None

    def _postpone(self, runs: list[Ids]) -> Stream:
        """Set the keys of all unread matches in these runs aside for another round, with pauses."""
        for run in runs:
            for start in range(0, len(run), MAX_ROWS):
                ids = self._unread(run[start : start + MAX_ROWS])
                self._is_unread[ids] = False
                self._skipped += len(ids)
                self._set_aside += (keys := picked(self.index.keys, ids.tolist()))
                self._hold(8 * len(keys))
                self._budget.spend(len(keys) // 4)
                yield None

    def _drop_invisible(self) -> Stream:
        """Remove the matches that the client must not see, with a pause after each batch."""
        ids = self._runs[0]
        visible = []
        for start in range(0, len(ids), MAX_ROWS):
            if len(some := self._unread(ids[start : start + MAX_ROWS])):
                visible.append(self._without(some, self.visibility.accept(some)))
            yield None
        self._runs = [np.concatenate([ids[:0], *visible])]

    def _oldest(self) -> Ids:
        """Take the next run, and return it from the oldest document on.

        A long run that is out of order is only split, as in quickselect, and the result is then empty. About
        its oldest eighth becomes the next run. So no page waits for a sort of all matches.
        """
        ids = self._unread(self._runs.pop())
        serials = self.index.serials[ids]
        self._budget.spend(len(ids) // ROWS_PER_UNIT)
        if len(ids) <= 2 * MAX_ROWS:
            return ids[serials.argsort()]
        if (serials[:-1] < serials[1:]).all():
            return ids
        sample = np.sort(serials[:: len(ids) // 64 + 1])
        is_older = serials < sample[len(sample) // 8]
        self._runs += ids[~is_older], ids[is_older]
        return NO_IDS

    def _can_choose(self, first: Arrange, loader: Loader) -> bool:
        """Return whether a SORTBY can pick its few best rows before any document is read."""
        is_short = bool(first.keys) and first.wanted is not None and first.wanted <= MAX_LOADED_LATE
        return is_short and all(name in self._given or loader.is_indexed(name) for name, _ in first.keys)

    def _batch(self, ids: Ids, loader: Loader, first: Arrange | None) -> Batch:
        """Mark these matches as read, and load those that have not expired meanwhile."""
        if self._error is not None:
            raise CommandError(self._error)
        self._is_unread[ids] = False
        if len(ids) and (is_readable := self.visibility.readable(ids)) is not None:
            ids = self._without(ids, is_readable)
        return self._loaded(ids, loader, first)

    def _loaded(self, ids: Ids, loader: Loader, first: Arrange | None) -> Batch:
        """Load the rows of these documents. With a `first` stage, only those that it can still want."""
        if first is not None and len(ids) > (first.wanted or 0):
            keys = self._given_of(ids) | loader.indexed(ids, [name for name, _ in first.keys])
            ids = ids[first.best(Batch(self.index.serials[ids], keys), self._budget)]
        columns = loader.load(ids)
        return Batch(self.index.serials[ids], self._given_of(ids) | columns if self._given else columns)

    def _given_of(self, ids: Ids) -> dict[bytes, Column]:
        return {name: numbers[ids] for name, numbers in self._given.items()}
