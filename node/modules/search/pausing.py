"""Runs the attempts at a long FT.SEARCH, and the steps between them. See `query/progress.py`.

An *attempt* runs the whole query without a pause. One that takes too long raises `UnfinishedError`, whose
`steps` finish its slow loop while other clients are served. The next attempt reuses their results.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

from shoal.node.modules.search.query import progress
from shoal.node.modules.search.query.progress import UnfinishedError
from shoal.node.modules.search.schema.catalog import Catalog, entry_to_query
from shoal.node.modules.search.searching import Search
from shoal.plugin import Call, CommandError, Reply, Steps

MAX_PAUSED = 32
"""Each holds a few bytes for every document of its index. Further queries have no pauses."""


def with_pauses(call: Call, parse: Callable[[], Search], attempt: Callable[[Call, Search], Reply]) -> Reply:
    """Parse a search and attempt it. If it runs out of time for one piece, go on in steps."""
    search = parse()
    if not call.can_wait or call.shared_data(Catalog).paused_searches >= MAX_PAUSED:
        return attempt(call, search)
    began_ns = search.progress.begin_attempt()
    try:
        return attempt(call, search)
    except UnfinishedError as unfinished:
        steps = unfinished.steps
    return call.run_in_steps(_go_on(call, search, steps, parse, attempt, call.clock_ns() - began_ns))


def _go_on(
    call: Call,
    search: Search,
    steps: Iterator[None],
    parse: Callable[[], Search],
    attempt: Callable[[Call, Search], Reply],
    spent_ns: int,
) -> Steps:
    """Continue a search whose attempt gave up: run its `steps` with pauses, and then attempt it again.

    If the query's index is replaced, it is parsed again and runs without a pause. Only its own time counts
    for its timeout, without the usual length of each further attempt that gives up.
    """
    index = search.db.index_of(search.entry)
    timeout_ns = search.timeout_ms * 1_000_000
    catalog = call.shared_data(Catalog)
    catalog.paused_searches += 1
    try:
        while True:
            yield
            entry = entry_to_query(call, search.definition.name)
            is_same = entry is search.entry and entry.definition is search.definition
            if not is_same or search.db.index_of(search.entry) is not index:
                return attempt(call, parse())
            began_ns = call.clock_ns()
            # 0 would mean no limit, so a query whose time is up gets one nanosecond.
            search.limit_time(call, timeout_ns and max(timeout_ns - spent_ns, 1))
            if timeout_ns and spent_ns > timeout_ns:
                raise CommandError("Timeout limit was reached")
            if next(steps, True):  # a step yields None, so this holds once they are exhausted
                search.progress.begin_attempt()
                try:
                    return attempt(call, search)
                except UnfinishedError as unfinished:
                    steps = unfinished.steps
                spent_ns -= min(call.clock_ns() - began_ns, progress.ATTEMPT_NS)
            spent_ns += call.clock_ns() - began_ns
    finally:
        catalog.paused_searches -= 1
        search.progress.close()
