"""FT.AGGREGATE: joins the matches of all shards and the stages into one stream. `paging.py` pulls from it.

A shard runs the leading stages that treat each row by itself. If the next one is a GROUPBY or has a limit,
the shard sends only its subtotals or its best rows. The node that was asked does the rest.

A `Stream` (`aggregation/batches.py`) is a generator of row batches, in which None marks a point where other
clients may run. The budget counts work with `spend`, and memory with `hold` and `release`.
"""

from __future__ import annotations

import math
from collections.abc import Generator, Mapping, Sequence
from copy import copy
from dataclasses import dataclass, replace
from typing import Any, ClassVar, cast

import numpy as np

from shoal.node.modules.search.aggregate_options import AggregateOptions
from shoal.node.modules.search.aggregate_plan import options_of, plan_for
from shoal.node.modules.search.aggregation.batches import MAX_ROWS, Batch, Stream, column_size
from shoal.node.modules.search.aggregation.cursors import QueryBudget
from shoal.node.modules.search.aggregation.grouping import Group, Subtotals
from shoal.node.modules.search.aggregation.pipeline import Stage, instances, run_stages, total_after
from shoal.node.modules.search.aggregation.sorting import Arrange
from shoal.node.modules.search.aggregation.values import Value
from shoal.node.modules.search.cluster.rows import Answer, unpacked
from shoal.node.modules.search.index.parts import Ids
from shoal.node.modules.search.matching import QueryRequest, find_matches
from shoal.node.modules.search.rows.loading import Loader
from shoal.node.modules.search.rows.reading import Reader
from shoal.node.modules.search.rows.row_limits import check_offsets
from shoal.node.modules.search.schema.catalog import Catalog, entry_to_query, is_spread
from shoal.node.modules.search.showing.expanding import check_expandable
from shoal.node.modules.search.visibility import Visibility
from shoal.node.modules.search.words import shown
from shoal.plugin import Answers, Call, CommandError

ALL_ROWS = 1 << 62
STEP_UNITS = 2048
"""The work between two pauses, in the units of a `Budget`."""
KEYS_PER_ROUND = 4096
ROUND_UNITS = 40_000
"""What a shard spends on the rows of one round of a cursor. They take at most about two megabytes."""
MIN_MEMORY = 16 << 20
"""What aggregations get however low `maxmemory` is."""
MIN_CURSOR_BATCH = 64


Parsed = tuple[bytes, AggregateOptions, Mapping[bytes, bytes]]
"""The query, the options and the parameters of a request."""


@dataclass
class Ask:
    """An item of the stream: the reply needs the shards. `answers` is None if this node has all documents."""

    options: Sequence[bytes]
    answers: Answers | None = None


@dataclass(slots=True)
class Found:
    ids: Ids
    """The matches of the query on this node."""
    given: dict[bytes, Any]
    """The columns that the query has computed."""
    visibility: Visibility


class Aggregation(QueryRequest):
    """One FT.AGGREGATE, on the node that was asked or on a shard.

    It reads the matches in rounds. The first runs the query. Keys that a shard has set aside, because they
    changed or did not fit a cursor's page, are asked for again in further rounds. See `rows/reading.py`.
    """

    part: ClassVar[bytes] = b"AGGREGATE-PART"
    """The word in FT._SHARD."""
    has_bare_rows = False
    """Whether a row is only its fields in RESP3 too."""

    def __init__(self, call: Call, name: bytes, words: Sequence[bytes]) -> None:
        """Parse and plan the request. `words` are the query and the options."""
        began_ns = call.clock_ns()
        memory = call.shared_data(Catalog).cursors.memory
        budget = QueryBudget(memory)
        text, options, parameters = self._parse(call, words)
        super().__init__(call, name, text, options, budget, parameters)
        # All queries share this limit. Each new one updates it, since the directives may have changed.
        memory.limit = _memory_limit(call, self.max_bytes)
        if options.expands_json:
            check_expandable(call, self.definition)
        if call.emulates_redis:
            check_offsets(options)
        self.words = words
        self.call = call
        self.page_size = options.cursor[0] if options.cursor else ALL_ROWS
        is_ranked = self._is_ranked
        plan = self._plan = plan_for(call, options, self.definition, self.distance_names, is_ranked)
        self.options = plan.options
        self.stages = instances(plan.options.stages, call.rng)
        self.leading = self.stages[: plan.leading_count]
        """The first stages, which treat each row by itself, and run where the documents are."""
        has_next = not is_ranked and plan.leading_count < len(self.stages)
        self._next = self.stages[plan.leading_count] if has_next else None
        """The stage after `leading`, if a shard may do a part of its work."""
        self._reader: Reader | None = None
        self._rounds_left: list[list[bytes]] = []
        """The keys for each further round."""
        self.matches = 0
        """Those of the rounds that have ended. A shard's count is that after its leading stages."""
        self.first_key = b""
        """The key of this node's first match, by which the answers of the shards are ordered."""
        self.is_complete = True
        """Whether all shards have answered."""
        self.shard_profiles: list[dict[bytes, Any]] = []
        self.parsing_ns = self.spent_ns = call.clock_ns() - began_ns

    def _parse(self, call: Call, words: Sequence[bytes]) -> Parsed:
        """Return the query, the cached options, and this request's parameters."""
        if not words:
            raise CommandError("No query string provided")
        options, parameters = options_of(tuple(words[1:]))
        return words[0], options, parameters

    @property
    def _is_ranked(self) -> bool:
        """Whether a shard's match may lose its place to another's. Then no stage can run on the shards."""
        return self.nearest is not None

    @property
    def found(self) -> int:
        """The number of matches: of the rounds that have ended, of the current one, and of those to come."""
        unread = sum(map(len, self._rounds_left)) if self._rounds_left else 0
        return self.matches + (self._reader.total if self._reader else 0) + unread

    @property
    def total(self) -> int:
        """The count with which the reply begins."""
        return total_after(self.stages, self.found)

    def profile(self) -> dict[bytes, Any]:
        times = {b"Total profile time": self.spent_ns / 1e6, b"Parsing time": self.parsing_ns / 1e6}
        return {**times, b"Matches": self.found}

    # --- steps -------------------------------------------------------------------------------------

    def begin_page(self, call: Call, size: int) -> None:
        """Prepare for an FT.CURSOR READ, which has the whole timeout. A `size` of 0 keeps the page size."""
        self.call = call
        self.page_size = size or self.page_size
        self.spent_ns = 0
        if self._reader is not None:
            self._reader.visibility.renew(call)

    def pull(self, stream: Stream) -> Generator[None, None, Any]:
        """Return the stream's next item that is not a pause, and yield whenever a step's work is done.

        Only the query's own steps count for its timeout.
        """
        call = self.call
        budget = self.budget
        timeout_ns = self.timeout_ms * 1_000_000
        can_wait = call.can_wait
        # In a transaction or script, all steps run in one piece, and so share one time limit.
        if not can_wait:
            self.limit_time(call, timeout_ns)
        units = 4 * STEP_UNITS  # a small query has no pause
        while True:
            self._check_index()
            began_ns = call.clock_ns()
            pause_at = budget.work + units
            if can_wait:
                # 0 would mean no limit, so a query whose time is up gets one nanosecond.
                self.limit_time(call, timeout_ns and max(timeout_ns - self.spent_ns, 1))
            while (item := next(stream)) is None and budget.work < pause_at:
                pass
            self.spent_ns += call.clock_ns() - began_ns
            if item is not None:
                return item
            budget.check()
            units = STEP_UNITS
            yield

    def through(self, stages: Sequence[Stage], rows: Stream) -> Stream:
        return run_stages(stages, rows, self.budget)

    def _check_index(self) -> None:
        """Raise an error if the index was dropped or replaced during a pause."""
        name = self.definition.name
        entry = entry_to_query(self.call, name)
        if entry is None:
            raise CommandError(f"{shown(name)}: no such index")
        if entry is not self.entry or (self._reader and self.db.index_of(entry) is not self._reader.index):
            raise CommandError(f"TRYAGAIN The index {shown(name)} was replaced during the query")

    def close(self) -> None:
        """End the query: stop following the index, and release all memory that its budget holds."""
        self._stop_reading()
        self.budget.release(self.budget.size)

    def _stop_reading(self) -> None:
        """End the current round: stop following the index's changes, and keep the count of its matches."""
        if self._reader is not None:
            self._reader.index.readers.remove(self._reader.changed)
            self.matches = self.found
            self._reader = None

    # --- this node's documents ---------------------------------------------------------------------

    def own_rows(self, set_aside: list[bytes], *, oldest_first: bool, units: float = math.inf) -> Stream:
        """Match the query on this node, and yield the loaded rows. The matching precedes the first pause.

        `set_aside` gets the keys for another round: those that changed before they were read, and those that
        were unread after `units` of work. A SORTBY or LIMIT that is the first stage limits which rows are
        loaded.
        """
        options = self.options
        reader = self._start_reading()
        reader.most_work = self.budget.work + units
        loader = Loader(self, options, reader.index, self._plan.feeds_groups)
        first = self._next if isinstance(self._next, Arrange) and not self.leading else None
        most = MAX_ROWS
        if first is not None and not first.keys and first.wanted is not None:
            most = max(first.wanted, 1)
        if self._plan.is_paged:
            # One row more than a page tells whether that page is the last.
            most = min(most, max(self.page_size + 1, MIN_CURSOR_BATCH))
        # `_find` has sorted KNN's matches by distance, and that order must stay.
        yield from reader.rows(loader, oldest_first=oldest_first and not self.nearest, most=most, first=first)
        set_aside += reader.finish()
        self._stop_reading()

    def _find(self) -> Found:
        """Run the query on this node, and compute its scores and distances. KNN's matches are sorted."""
        options = self.options
        score_names = self._plan.score_names
        # The `Reader` drops the matches that the client must not see, because it can pause meanwhile.
        matches = find_matches(self.call, self, options, bool(score_names), keeps_invisible=True)
        ids = matches.ids
        given: dict[bytes, Any] = matches.distances
        for name in score_names:
            given[name] = np.broadcast_to(matches.scores, len(ids))
        if self.nearest is not None:
            order = np.lexsort((matches.index.serials[ids], given[self.distance_names[-1]]))
            ids = ids[order]
            given = {name: numbers[order] for name, numbers in given.items()}
        return Found(ids, given, matches.visibility)

    def _start_reading(self) -> Reader:
        """Run the query, and return a reader for its matches, which the index notifies of changes."""
        found = self._find()
        ids = found.ids
        index = self.db.index_of(self.entry)
        if self.options.in_keys:
            self.budget.spend(len(self.options.in_keys))
        self.first_key = index.keys[ids.item(0)] if len(ids) else b""
        reader = Reader(index, ids, found.visibility, self.budget)
        for name, numbers in found.given.items():
            reader.give(name, numbers)
        index.readers.append(reader.changed)
        self._reader = reader
        return reader

    @property
    def _needs_order(self) -> bool:
        return self._plan.needs_order

    def shard_rows(self, set_aside: list[bytes]) -> Stream:
        """Yield what this shard sends to the node that was asked."""
        stage = self._next
        # With a limit, only this shard's first `wanted` rows can be in the result. The offset applies later.
        is_cut = isinstance(stage, Arrange) and stage.limit is not None
        oldest_first = self._plan.is_paged or (is_cut and self._needs_order)
        units = ROUND_UNITS if self._plan.is_paged else math.inf
        rows = self.own_rows(set_aside, oldest_first=oldest_first, units=units)
        rows = self.through(self.leading, rows)
        if isinstance(stage, Arrange) and is_cut:
            # The node that was asked sorts again, and breaks ties by the rows' original ranks.
            return replace(stage, offset=0, limit=stage.wanted, keeps_ranks=True).run(rows, self.budget)
        if isinstance(stage, Group) and stage.has_subtotals:
            return stage.run(rows, self.budget, gives_subtotals=True)
        return rows

    # --- all documents -----------------------------------------------------------------------------

    def rows(self) -> Stream:
        """Yield the rows of the reply."""
        return self.through(self.stages[self._plan.leading_count :], self._rounds())

    def _rounds(self) -> Stream:
        """Yield the rows of all shards after the leading stages, round by round.

        In a cluster, each round yields an `Ask`, whose `answers` the consumer fills in before it resumes this
        generator. Without answers, the rows come from this node alone.
        """
        answers: list[Answer] = []
        ask = Ask(())
        while True:
            if is_spread(self.call):
                yield ask
            if ask.answers is None:
                set_aside: list[bytes] = []
                rows = self.own_rows(set_aside, oldest_first=self._needs_order)
                yield from self.through(self.leading, rows)
                if set_aside:
                    yield from self._plan_rounds(set_aside)
            else:
                self.is_complete &= ask.answers.is_complete
                new = sorted(map(Answer._make, ask.answers), key=lambda each: each.first_key)
                answers += new
                ask.answers.clear()
                for answer in new:
                    yield from self._plan_rounds(answer.set_aside)
            # A paged cursor takes each round as it comes. Otherwise, the order depends on all rounds.
            if answers and (self._plan.is_paged or not self._rounds_left):
                yield from self._merged(answers)
            if not self._rounds_left:
                return
            # The next round matches only its keys. Other requests share the options, so change a copy.
            self.options = copy(self.options)
            self.options.in_keys = keys = self._rounds_left.pop(0)
            self.budget.release(column_size(cast(list[Value], keys)))
            ask = Ask((b"INKEYS", b"%d" % len(keys), *keys))

    def _plan_rounds(self, set_aside: list[bytes]) -> Stream:
        """Move the keys that were set aside into further rounds of `KEYS_PER_ROUND`. Empties the list."""
        for start in range(0, len(set_aside), KEYS_PER_ROUND):
            self._rounds_left.append(keys := set_aside[start : start + KEYS_PER_ROUND])
            self.budget.hold(column_size(cast(list[Value], keys)))
            self.budget.spend(len(keys) // 4)
            yield None
        set_aside.clear()

    def _merged(self, answers: list[Answer]) -> Stream:
        """Return the rows of the shards' answers as one stream, and count their matches.

        KNN keeps only the nearest of all shards. Otherwise, the rows are sorted by age if their order shows.
        """
        rows = self._answered(answers)
        total = sum(answer.total for answer in answers)
        if self.nearest is not None:
            total = min(total, self.nearest.count or 0)
            rows = Arrange([(self.distance_names[-1], False)], limit=total).run(rows, self.budget)
        elif self._needs_order:
            rows = Arrange().sorted(rows, self.budget)
        self.matches += total
        return rows

    def _answered(self, answers: list[Answer]) -> Stream:
        """Yield the batches or subtotals in the answers, and empty the list."""
        are_subtotals = isinstance(self._next, Group) and self._next.has_subtotals
        while answers:
            answer = answers.pop(0)
            self.shard_profiles.append(answer.profile)
            batches = (unpacked(answer.batches.pop(0)) for _ in range(len(answer.batches)))
            for batch in self._paid(batches):
                yield Subtotals(batch) if are_subtotals and type(batch) is Batch else batch

    def _paid(self, batches: Stream) -> Stream:
        """Pass the batches on, charge the budget for each, and allow a pause after it."""
        for batch in batches:
            self.budget.spend(batch.work + len(batch))
            yield batch
            yield None


def _memory_limit(call: Call, limit: int) -> int:
    """Return the memory limit of all aggregations: the directive's, capped by `maxmemory`. 0 means none."""
    maxmemory = call.directive_values.get("maxmemory", 0)
    return min(limit or 1 << 62, max(maxmemory, MIN_MEMORY)) if maxmemory else limit
