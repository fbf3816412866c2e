"""FT.PROFILE, in the shape of Redis 8. It runs queries that measure themselves. Times are in milliseconds.

A `Meter` (`query/measuring.py`) holds the time and the row count of one line of the profile. Each shard
contributes one part of the reply. The subclasses here wrap methods of `Search` and `Aggregation` in meters.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Any

from shoal.node.modules.search.aggregating import Aggregation, Found
from shoal.node.modules.search.aggregation.batches import Batch, Stream
from shoal.node.modules.search.aggregation.grouping import Group
from shoal.node.modules.search.aggregation.pipeline import Apply, Filter, Stage
from shoal.node.modules.search.aggregation.sorting import Arrange
from shoal.node.modules.search.cluster.parts import answer_in_steps
from shoal.node.modules.search.cluster.queries import ask_shards
from shoal.node.modules.search.matching import Matches, QueryRequest
from shoal.node.modules.search.query.measuring import MeasuringPlanner, Meter
from shoal.node.modules.search.rows.paging import Pager
from shoal.node.modules.search.searching import Part, Search
from shoal.node.modules.search.words import Words
from shoal.plugin import Answers, Call, CommandError, Reply

_STAGES = {Apply: b"Projector", Filter: b"Filter", Group: b"Grouper"}
_END = object()


class _Trace:
    """One shard's measurements. A processor's time leaves out that of the processors that it calls."""

    def __init__(self, call: Call, request: QueryRequest) -> None:
        self._clock_ns = call.clock_ns
        self._is_knn = request.nearest is not None
        self._top: Meter | None = None
        self._counted_ns = 0
        """The time that all meters have been charged so far."""
        self.index = Meter(b"Index")
        self.processors = [self.index]

    def planner(self, *arguments: Any) -> MeasuringPlanner:
        """Create a planner whose steps are measured. The first one's meters go into the reply."""
        planner = MeasuringPlanner(self._clock_ns, *arguments)
        self._top = self._top or planner.top  # later rounds only test the documents that have changed
        return planner

    @contextmanager
    def timing(self, meter: Meter) -> Iterator[None]:
        """Charge the meter for the time of a block, without what nested blocks charge to theirs."""
        began_ns = self._clock_ns() - self._counted_ns
        yield
        own_ns = self._clock_ns() - self._counted_ns - began_ns
        meter.ns += own_ns
        self._counted_ns += own_ns

    def measured(self, meter: Meter, rows: Stream) -> Stream:
        """Pass a stream on, and charge the meter for its rows and for the time that producing them takes."""
        while True:
            with self.timing(meter):
                item = next(rows, _END)
            if item is _END:
                return
            meter.count += len(item) if type(item) is Batch else 0
            yield item

    def reply(self) -> dict[bytes, Any]:
        """Return the profile of this shard's iterators and result processors, in Redis's terms."""
        top = self._top or Meter(b"")
        root = top.children[0] if top.children else Meter(b"EMPTY")
        if self._is_knn:
            root = Meter(b"VECTOR", {}, self.index.ns, self.index.count, top.children)
        return {
            b"Pipeline creation time": top.ns / 1e6,
            b"Warning": b"None",
            b"Iterators profile": root.reply(),
            b"Result processors profile": [meter.reply() for meter in self.processors],
        }


class _ProfiledSearch(Search):
    """An FT.SEARCH that measures its matching, sorting and loading."""

    def __init__(self, call: Call, name: bytes, words: Sequence[bytes]) -> None:
        super().__init__(call, name, words)
        self.trace = _Trace(call, self)
        self.new_planner = self.trace.planner
        self._sorted_at_ns: int | None = None

    def part(self, call: Call) -> Part:
        """Return this shard's part. The time that neither sorting nor loading took is the index's."""
        trace = self.trace
        began_ns = call.clock_ns()
        total, rows = super().part(call)
        ended_ns = call.clock_ns()
        if self._sorted_at_ns is not None:
            trace.processors.append(Meter(b"Loader", {}, ended_ns - self._sorted_at_ns, len(rows)))
        trace.index.ns = ended_ns - began_ns - sum(meter.ns for meter in trace.processors)
        trace.index.count = total
        return [total, rows]

    def _first(self, call: Call, matches: Matches, count: int) -> tuple[list[int], list[Any]]:
        """Pick the best matches as `Search` does, and record the time as that of the sorter."""
        began_ns = call.clock_ns()
        first = super()._first(call, matches, count)
        self._sorted_at_ns = call.clock_ns()
        self.trace.processors.append(Meter(b"Sorter", {}, self._sorted_at_ns - began_ns, len(first[0])))
        return first


class ProfiledAggregation(Aggregation):
    """An FT.AGGREGATE that measures its matching, its loading and each stage."""

    part = b"PROFILE-PART"

    def __init__(self, call: Call, name: bytes, words: Sequence[bytes]) -> None:
        super().__init__(call, name, words)
        self._trace = _Trace(call, self)
        self._loader = Meter(b"Loader")
        self.new_planner = self._trace.planner
        self._meters: dict[int, Meter] = {}
        """For each stage that runs on this node."""

    def _find(self) -> Found:
        with self._trace.timing(self._trace.index):
            return super()._find()

    def own_rows(self, set_aside: list[bytes], **how: Any) -> Stream:
        return self._trace.measured(self._loader, super().own_rows(set_aside, **how))

    def through(self, stages: Sequence[Stage], rows: Stream) -> Stream:
        for stage in stages:
            meter = self._meters.setdefault(id(stage), Meter(_kind_of(stage)))
            rows = self._trace.measured(meter, stage.run(rows, self.budget))
        return rows

    @property
    def stage_meters(self) -> list[Meter]:
        return [self._meters[id(stage)] for stage in self.stages if id(stage) in self._meters]

    def profile(self) -> dict[bytes, Any]:
        trace = self._trace
        trace.index.count = self.found
        trace.processors[1:] = [self._loader, *self.stage_meters]
        return super().profile() | trace.reply()


def _kind_of(stage: Stage) -> bytes:
    """Return Redis's name for the result processor that does the work of a stage."""
    if isinstance(stage, Arrange):
        return b"Sorter" if stage.keys else b"Pager/Limiter"
    return _STAGES.get(type(stage), b"Loader")


answer_profiled = partial(answer_in_steps, kind=ProfiledAggregation)


def ft_profile(call: Call, name: bytes, *arguments: bytes) -> Reply:
    """Run a search or an aggregation, and return its results with a profile of each shard."""
    kind, words = _profiled(arguments)
    if kind == b"SEARCH":
        return profile_search(call, name, *arguments)
    started_ns = call.clock_ns()
    query = ProfiledAggregation(call, name, words)

    def finish(results: Reply) -> Reply:
        # There are none if this node has answered alone.
        if query.shard_profiles:
            return _with_profile(call, results, query.shard_profiles, started_ns, query.stage_meters)
        return _with_profile(call, results, [query.profile()], started_ns)

    return call.run_in_steps(Pager(query, finish).read(call))


def _profiled(arguments: Sequence[bytes]) -> tuple[bytes, Sequence[bytes]]:
    """Return the kind of the query, and its words."""
    words = Words(arguments)
    kind = words.keyword()
    if kind not in (b"SEARCH", b"AGGREGATE"):
        raise CommandError("No `SEARCH` or `AGGREGATE` provided")
    words.skip(b"LIMITED")  # the terms of a pattern are never listed
    if not words.skip(b"QUERY"):
        raise CommandError("The QUERY keyword is expected")
    return kind, arguments[words.position :]


def profile_search(call: Call, name: bytes, *arguments: bytes) -> Reply:
    """Profile a search without pauses, and merge the shards' results and times."""
    _, words = _profiled(arguments)
    clock = call.clock_ns
    started_ns = clock()
    request = _ProfiledSearch(call, name, words)
    parsing_ms = (clock() - started_ns) / 1e6

    def part() -> list[object]:
        """Return this shard's results, and its times."""
        start_ns = clock()
        found = request.part(call)
        total_ms = parsing_ms + (clock() - start_ns) / 1e6
        times = {b"Total profile time": total_ms, b"Parsing time": parsing_ms, b"Matches": found[0]}
        return [found, times | request.trace.reply()]

    def merge(answers: Answers) -> Reply:
        parts = [found for found, _ in answers]
        results = request.merge(call, parts)
        return _with_profile(call, results, [times for _, times in answers], started_ns)

    return ask_shards(call, request.entry, (b"FT.PROFILE", *arguments), part, merge, request.options)


def _with_profile(
    call: Call, results: Reply, shards: Sequence[Reply], started_ns: int, stages: Sequence[Meter] = ()
) -> Reply:
    """Combine a query's results with the profiles of the shards and of this node, the coordinator."""
    coordinator: dict[bytes, Reply] = {b"Total Coordinator time": (call.clock_ns() - started_ns) / 1e6}
    if stages:
        coordinator[b"Result processors profile"] = [meter.reply() for meter in stages]
    profile: Reply = {b"Shards": shards, b"Coordinator": coordinator}
    return {b"Results": results, b"Profile": profile} if call.protocol == 3 else [results, profile]
