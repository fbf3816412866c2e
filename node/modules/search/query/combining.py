"""Lets a union or intersection of long lists pause. See `progress.py` for the attempts.

How it arises: each common word has an entry for most documents, and a query can have many such words.
The rule: the operands are read one at a time, and each is planned again after a write. An attempt takes the
result for the documents that have not changed since the first operand, and tests the others itself.
So the matches are exact. A score can rest on the statistics of any moment during the query.

`Notes.results` has a score for each document id, or `_NO_MATCH`. It outlasts a pause, and `Notes.unchanged`
tells for which documents it still holds. A `Step` can `find` all its matches, or `test` given ids.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterator, Sequence
from functools import partial

import numpy as np

from shoal.node.modules.search.index.parts import Ids
from shoal.node.modules.search.index.search_index import SearchIndex
from shoal.node.modules.search.query.progress import Notes, Progress
from shoal.node.modules.search.query.steps import Add, Found, Step, Tested, picked

MAX_ENTRIES_AT_ONCE = 200_000

_NO_MATCH = -1.0


class Combination(Step):
    """A union or intersection that gives what `whole` gives, but can pause between its operands.

    `operands` has a function that plans each. Without `add`, it is an intersection, whose smallest operand
    comes first. `subject` identifies it in all attempts at the query.
    """

    def __init__(
        self,
        whole: Step,
        operands: Sequence[Callable[[], Step]],
        add: Add,
        index: SearchIndex,
        progress: Progress,
        subject: Hashable,
    ) -> None:
        self._whole = whole
        self._operands = operands
        self._add = add
        self.estimate = whole.estimate
        self._index = index
        self._progress = progress
        self._subject = subject

    def find(self) -> Found:
        ids = self._index.all_ids()
        mask, scores = self._noted(ids)
        return ids[mask], picked(scores, mask)

    def test(self, ids: Ids) -> Tested:
        is_long = len(ids) * len(self._operands) > MAX_ENTRIES_AT_ONCE
        return self._noted(ids) if is_long else self._whole.test(ids)

    def _noted(self, ids: Ids) -> Tested:
        """Return which documents match and their scores, from the notes that the operands have left.

        A document that has changed since, or in which a field has expired, is tested by `whole` instead.
        """
        notes = self._progress.noted(self._subject, self._index, self._tasks)
        scores = notes.results.take(ids, mode="clip")
        is_stale = ~notes.unchanged(ids) | self._index.expiries.ended_between(
            ids, self._progress.began_ms, self._progress.now_ms
        )
        if is_stale.any():
            scores[is_stale] = np.where(*self._whole.test(ids[is_stale]), _NO_MATCH)
        return scores != _NO_MATCH, scores

    def _tasks(self, notes: Notes) -> Iterator[Callable[[], None]]:
        """Reset the notes to no matches, and yield a task for each operand that merges it into them."""
        notes.results = np.full(len(notes.results), _NO_MATCH)
        for number, plan in enumerate(self._operands):
            yield partial(self._narrow if number and self._add is None else self._widen, notes, plan)

    def _widen(self, notes: Notes, plan: Callable[[], Step]) -> None:
        """Add an operand's matches and scores to the notes. Ids that are newer than those are left out."""
        ids, scores = plan().find()
        is_known = ids < len(notes.results)
        ids = ids[is_known]
        scores = picked(scores, is_known)
        # `maximum` turns `_NO_MATCH` into a score of 0.
        notes.results[ids] = (self._add or np.add)(np.maximum(notes.results[ids], 0), scores)

    def _narrow(self, notes: Notes, plan: Callable[[], Step]) -> None:
        """Keep only those noted matches that an operand matches too, and add its scores."""
        ids = (notes.results != _NO_MATCH).nonzero()[0]
        if len(ids := ids[notes.unchanged(ids)]):
            mask, scores = plan().test(ids)
            notes.results[ids] = np.where(mask, notes.results[ids] + scores, _NO_MATCH)
