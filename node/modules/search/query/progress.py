"""Lets a long FT.SEARCH pause, although each attempt at it reads the index in one piece.

How it arises: reading many documents or terms takes long, but a write between two steps would spoil the plan.
The rule: an attempt that runs out of time gives up. The loop that it was in goes on in steps, and only notes
its results. Then the query starts again, and finds them here.
Why it is right: the reply comes from one attempt without a pause. That trusts no note about a document that
has changed since, and it looks at each term that is new.
Why it ends: attempts are limited, and the last one does not give up.

`index.writes` counts the changes to documents, and `index.serials` has that count at each document's last
change, or 0 for a free id. `check` raises an error once the query's timeout has passed.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterator
from itertools import chain
from typing import Any, TypeAlias

import numpy as np
from sortedcontainers import SortedList

from shoal.node.modules.search.declarations import MAX_EXPANSIONS, MIN_PREFIX
from shoal.node.modules.search.index.parts import Ids, Mask
from shoal.node.modules.search.index.postings import Postings
from shoal.node.modules.search.index.search_index import SearchIndex
from shoal.plugin import Call

ATTEMPT_NS = 25_000_000
"""How long an attempt may run before it gives up."""
BATCH_NS = 4_000_000
"""The time that one batch of documents should take."""
MAX_PAUSED_LOOPS = 16
"""After this many pauses, an attempt no longer gives up."""
FIRST_BATCH = 512
MAX_BATCH = 4096

PerDocument: TypeAlias = Callable[[Ids], Any]
"""Returns an integer from 0 on, or a boolean, for each id."""
TermSearch: TypeAlias = Callable[["SortedList[bytes]"], Iterator[list[bytes]]]
"""Yields the terms that it finds, in batches. The list may change between them."""
Tasks: TypeAlias = Iterator[Callable[[], None]]

_UNKNOWN = -1


class UnfinishedError(Exception):
    """An attempt has run out of time. `steps` finishes the loop that it was in, and notes the results."""

    def __init__(self, steps: Iterator[None]) -> None:
        self.steps = steps


class Notes:
    """Results by id. They hold for the documents that have not changed since this object was made."""

    def __init__(self, index: SearchIndex) -> None:
        self.index = index
        self._writes = index.writes
        self.results: Any = np.full(len(index.keys), _UNKNOWN, np.int32)

    def unchanged(self, ids: Ids) -> Mask:
        """Return for each id whether its document is still there, and has not changed since."""
        serials = self.index.serials  # an index that has been empty may have fewer ids, but only newer ones
        serials = serials.take(ids, mode="clip") if len(serials) else np.zeros_like(ids)
        return (serials > 0) & (serials <= self._writes)

    def of(self, ids: Ids) -> Ids:
        """Return the noted result for each id, or `_UNKNOWN` if there is none or it is outdated."""
        results: Ids = np.where(self.unchanged(ids), self.results.take(ids, mode="clip"), _UNKNOWN)
        return results


class Progress:
    """What the earlier attempts at one query have found. A `subject` names a loop in all attempts."""

    def __init__(self, call: Call, check: Callable[[], None]) -> None:
        self._call = call
        self._clock_ns = call.clock_ns
        self.check = check
        self._keyspace = call.keyspace
        self.began_ms = call.keyspace.now_ms
        self._ends_ns: int | None = None
        """When the current attempt must give up, or None if it need not."""
        self._paused_loops = 0
        self._batch = FIRST_BATCH
        """How many documents the next batch has."""
        self._notes: dict[Hashable, Notes] = {}
        """By subject: the results of `for_documents` loops that have paused."""
        self._combined: dict[Hashable, Notes] = {}
        """By subject: the results of `noted` tasks that have paused."""
        self._terms: dict[tuple[Hashable, Postings], tuple[list[bytes], list[bytes]]] = {}
        """The terms that were found, and those that the index has got since the search for them began."""
        self._pattern_limits: tuple[int, int | None] | None = None

    def pattern_limits(self) -> tuple[int, int | None]:
        """Return the shortest affix of a pattern, and its most terms. They stay the same in all attempts."""
        if self._pattern_limits is None:
            max_terms = MAX_EXPANSIONS(self._call)
            self._pattern_limits = MIN_PREFIX(self._call), (max_terms if max_terms > 0 else None)
        return self._pattern_limits

    @property
    def now_ms(self) -> int:
        return self._keyspace.now_ms

    def begin_attempt(self) -> int:
        """Start the time of an attempt, and return the clock. Without this call, no loop gives up."""
        now_ns = self._clock_ns()
        self._ends_ns = now_ns + ATTEMPT_NS if self._paused_loops < MAX_PAUSED_LOOPS else None
        return now_ns

    def close(self) -> None:
        """Forget all notes, and stop following the index's changes."""
        for (_, postings), (_, new) in self._terms.items():
            del postings.new_terms[id(new)]
        for notes in self._notes.values():
            notes.index.rewrite_readers.discard(self._forget)
        self._terms = {}
        self._notes = {}
        self._combined = {}

    @property
    def has_attempts(self) -> bool:
        """Whether the query runs in attempts, and so may pause."""
        return self._ends_ns is not None or self._paused_loops > 0

    def _must_pause(self) -> bool:
        """Return whether the attempt has run out of time. If so, count the pause that must follow."""
        if self._ends_ns is None or self._clock_ns() <= self._ends_ns:
            return False
        self._paused_loops += 1
        return True

    # --- documents ---------------------------------------------------------------------------------

    def for_documents(self, subject: Hashable, index: SearchIndex, ids: Ids, compute: PerDocument) -> Ids:
        """Return `compute`'s result for each id. It runs in batches, for those that have no valid note.

        If the attempt runs out of time, this raises `UnfinishedError` with steps that note the other results.
        """
        notes = self._notes.get(subject)
        if notes is None and 0 < len(ids) <= self._batch:
            return np.array(self._computed(compute, ids, False), np.int64)
        results = np.full(len(ids), _UNKNOWN, np.int64) if notes is None else notes.of(ids)
        unknown = (results == _UNKNOWN).nonzero()[0]
        while len(unknown):
            some = unknown[: self._batch]
            unknown = unknown[self._batch :]
            results[some] = self._computed(compute, ids[some], len(unknown) > 0)
            if len(unknown) and self._must_pause():
                notes = self._notes[subject] = Notes(index)
                notes.results[ids] = results
                index.rewrite_readers.add(self._forget)
                raise UnfinishedError(self._noting(notes, ids[unknown], compute))
        return results

    def _forget(self, id_: int) -> None:
        """Discard the notes about a document that was written, although the index did not change.

        SORTBY may read the document itself, where case and punctuation count.
        """
        for notes in self._notes.values():
            notes.results[id_ : id_ + 1] = _UNKNOWN

    def _noting(self, notes: Notes, ids: Ids, compute: PerDocument) -> Iterator[None]:
        """Compute and note the results for the ids that are unchanged, with a pause after each batch."""
        while len(ids):
            some = ids[: self._batch]
            ids = ids[self._batch :]
            if len(some := some[notes.unchanged(some)]):
                notes.results[some] = self._computed(compute, some, len(ids) > 0)
            yield

    def _computed(self, compute: PerDocument, ids: Ids, has_more: bool) -> Any:
        """Run `compute` for one batch.

        Documents may be long, so the size of the next batch follows the time that this one takes.
        """
        self.check()
        began_ns = self._clock_ns()
        results = compute(ids)
        if has_more:
            self._batch = min(len(ids) * BATCH_NS // (self._clock_ns() - began_ns + 1) + 1, MAX_BATCH)
        return results

    # --- operands ----------------------------------------------------------------------------------

    def noted(self, subject: Hashable, index: SearchIndex, tasks_for: Callable[[Notes], Tasks]) -> Notes:
        """Run the tasks that `tasks_for` gives, and return the notes that they write.

        If the attempt runs out of time, this raises `UnfinishedError` with steps that run the remaining
        tasks. A later attempt then gets the finished notes.
        """
        if subject in self._combined:
            return self._combined[subject]
        notes = Notes(index)
        tasks = tasks_for(notes)
        for task in tasks:
            self.check()
            if self._must_pause():
                self._combined[subject] = notes
                raise UnfinishedError(self._running(chain([task], tasks)))
            task()
        return notes

    def _running(self, tasks: Tasks) -> Iterator[None]:
        """Run the tasks with a pause after each.

        A task may give up in a long loop of its own before it writes. Then that loop's steps run, and the
        task is repeated.
        """
        for task in tasks:
            while True:
                self.begin_attempt()
                try:
                    task()
                    break
                except UnfinishedError as unfinished:
                    steps = unfinished.steps
                yield
                yield from steps
            yield

    # --- terms -------------------------------------------------------------------------------------

    def terms(self, subject: Hashable, postings: Postings, search: TermSearch) -> list[bytes]:
        """Return the terms that `search` finds in the postings. Some may be gone from the index.

        If the attempt runs out of time, this raises `UnfinishedError` with steps that finish the search. A
        later attempt then searches only the terms that have been added since.
        """
        if (noted := self._terms.get((subject, postings))) is not None:
            found, new = noted
            return sorted(dict.fromkeys(chain(found, *search(SortedList(new)))))
        found = []
        batches = search(postings.terms)
        for number, some in enumerate(batches):
            self.check()
            found += some
            if number and self._must_pause():
                self._terms[subject, postings] = found, (new := [])
                postings.new_terms[id(new)] = new
                raise UnfinishedError(map(found.extend, batches))
        return found
