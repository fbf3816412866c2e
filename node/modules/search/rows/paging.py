"""Pulls the rows of an aggregation in steps, and replies with all of them or with a cursor's next page.

The query's stream has batches of rows, None where other clients may run, and an `Ask` when it needs the
answers of the shards (`aggregating.py`). `Aggregation.pull` runs it up to the next item that is not None.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Sequence
from dataclasses import dataclass
from typing import Any

from shoal.node.modules.search.aggregating import Aggregation, Ask
from shoal.node.modules.search.aggregation.batches import Batch, rows_per_batch
from shoal.node.modules.search.aggregation.cursors import Cursor
from shoal.node.modules.search.aggregation.output import PART_BYTES, Output, spliced
from shoal.node.modules.search.aggregation.values import as_reply
from shoal.node.modules.search.cluster.queries import PARTIAL_WARNING, ask_shards
from shoal.node.modules.search.declarations import CURSOR_MAX_IDLE
from shoal.node.modules.search.rows.row_replies import items_per_row, write_rows
from shoal.node.modules.search.schema.catalog import Catalog, each_catalog, entry_to_query
from shoal.node.modules.search.searching import result_map
from shoal.node.modules.search.words import Words, to_count
from shoal.plugin import OK, Answers, Call, CommandError, Execute, Reply, Steps

_HERE = object()
"""The answer of a node that has all documents, and so needs no network."""


@dataclass(slots=True)
class Page:
    """The encoded rows of one reply."""

    rows: Output
    count: int = 0
    is_last: bool = False

    @classmethod
    def of(cls, query: Aggregation) -> Page:
        """Return an empty page. Its numbers will be sent as text, except with FORMAT EXPAND."""
        return cls(
            Output(query.call.protocol, query.budget, None if query.options.expands_json else as_reply)
        )


class Pager:
    """Produces the replies of one aggregation, page by page. `finish` may wrap the first of them.

    Nothing that it refers to refers back to it. So its query ends as soon as it is dropped.
    """

    def __init__(self, query: Aggregation, finish: Callable[[Reply], Reply] = lambda reply: reply) -> None:
        self._query = query
        self._finish = finish
        self._stream = _pages(query)

    def read(self, call: Call, id_: int = 0, size: int = 0) -> Steps:
        """Return the steps that produce the next page. `id_` is the cursor's, or 0 for the first page."""
        if id_:
            self._query.begin_page(call, size)
        return self._go_on(call, id_)

    def _go_on(self, call: Call, id_: int) -> Steps:
        """Run the query until it has a page, and return the reply, or until it must ask the shards."""
        try:
            item = yield from self._query.pull(self._stream)
            if isinstance(item, Ask):
                return self._ask(call, id_, item)
            reply = self._reply(call, id_, item)
            # A long page is encoded already. `spliced` builds the reply around its parts without a copy.
            return spliced(reply, call.protocol) if item.rows.size > PART_BYTES else reply
        except BaseException:  # also when the client has left
            self._stream.close()
            raise

    def _ask(self, call: Call, id_: int, ask: Ask) -> Reply:
        """Send a round of the query to all shards, and go on once their answers are in `ask`."""

        def merge(answers: Answers) -> Reply:
            ask.answers = None if answers and answers[0] is _HERE else answers
            return call.run_in_steps(self._go_on(call, id_))

        query = self._query
        words = (*self._query.words, *ask.options)
        return ask_shards(
            call,
            query.entry,
            (query.part, *words),
            lambda: _HERE,
            merge,
            query.options,
            steps_timeout_ms=query.timeout_ms,
        )

    def _results(self, call: Call, page: Page) -> Reply:
        """Return a page's rows with the total count, in the form of the client's protocol."""
        query = self._query
        if call.protocol == 2:
            count = 1 + page.count * items_per_row(query.options)
            return page.rows.take(b"*%d\r\n:%d\r\n" % (count, query.total))
        results = result_map(query.total, page.rows.take_array(page.count))
        results[b"warning"] = [] if query.is_complete else [PARTIAL_WARNING]
        return results | {b"format": b"EXPAND"} if query.options.expands_json else results

    def _reply(self, call: Call, id_: int, page: Page) -> Reply:
        """Return the reply for a page. With WITHCURSOR it has the cursor's id, which is 0 after the last."""
        reply = self._results(call, page)
        has_cursor = self._query.options.cursor is not None
        if page.is_last or not has_cursor:
            self._stream.close()
            return self._finish([reply, 0] if has_cursor else reply)
        finish = self._finish
        self._finish = lambda reply: reply
        return finish([reply, self.keep(call, id_)])

    def keep(self, call: Call, id_: int = 0) -> int:
        """Register the query as a cursor for FT.CURSOR, and return its id. An `id_` of 0 gets a new one."""
        cursors = call.module_data(Catalog).cursors
        name = self._query.definition.name
        assert self._query.options.cursor is not None
        if not id_:
            check_room_for_cursors(call, name, 1)
            id_ = cursors.new_id(call.rng)
        idle_ms = min(self._query.options.cursor[1], CURSOR_MAX_IDLE(call))
        cursors.by_id[id_] = Cursor(name, self.read, call.now_ms + idle_ms)
        return id_


def check_room_for_cursors(call: Call, index: bytes, count: int) -> None:
    """Raise an error unless an index may have `count` more cursors, and the node has memory left for them."""
    call.module_data(Catalog).cursors.check_room(index, count, call.shared_data(Catalog).cursors.memory)


def _pages(query: Aggregation) -> Generator[Any, None, None]:
    """Encode the query's rows, and yield each `Page`. Pauses and requests to the shards are passed on.

    A full page waits for one more row, so that the last page can say that it is the last.
    """
    page = Page.of(query)
    try:
        for batch in query.rows():
            if type(batch) is not Batch:
                yield batch
                continue
            start = 0
            most = rows_per_batch(16 * len(batch.columns)) // 4
            while start < batch.count:
                if page.count >= query.page_size:
                    # The page goes to the client, so the idle cursor is not charged for it.
                    query.budget.release(page.rows.size)
                    yield page
                    page = Page.of(query)
                piece = batch.sliced(start, start + min(query.page_size - page.count, most))
                yield from write_rows(piece, page.rows, query)
                page.count += piece.count
                start += piece.count
        page.is_last = True
        yield page
    finally:
        query.close()


def ft_cursor(call: Call, action: bytes, name: bytes, number: bytes, *options: bytes) -> Reply:
    """Run FT.CURSOR READ, DEL or GC. Each first drops the cursors that have been idle for too long."""
    catalog = call.module_data(Catalog)
    id_ = to_count(number)
    if id_ is None:
        raise CommandError("Bad cursor ID")
    count = len(catalog.cursors.by_id)
    catalog.cursors.drop_idle(call.now_ms)
    if action.upper() == b"GC":
        return count - len(catalog.cursors.by_id)
    cursor = catalog.cursors.by_id.get(id_)
    entry = entry_to_query(call, name)
    # A cursor is found only under the name or an alias of its own index.
    if cursor is not None and (entry is None or entry.definition.name != cursor.index):
        cursor = None
    if action.upper() == b"DEL":
        if cursor is None:
            raise CommandError("Cursor does not exist")
        del catalog.cursors.by_id[id_]
        return OK
    if action.upper() != b"READ":
        raise CommandError("Unknown subcommand")
    size = _page_size(options)
    if cursor is None:
        raise CommandError("Cursor not found")
    # `Pager.keep` registers the cursor again if further rows remain.
    del catalog.cursors.by_id[id_]
    return call.run_in_steps(cursor.read(call, id_, size))


def _page_size(options: Sequence[bytes]) -> int:
    """Parse the options of FT.CURSOR READ. Returns its COUNT, or 0 if there is none."""
    words = Words(options)
    if words.skip(b"MAXIDLE"):  # redis-py can send it. As in Redis, the cursor keeps its idle time.
        words.number("MAXIDLE")
    if not words:
        return 0
    words.choice("FT.CURSOR READ", (b"COUNT",))
    if (size := to_count(words.take("COUNT"))) is None:
        raise CommandError("Bad value for COUNT")
    return size


def drop_idle_cursors(call: Call, execute: Execute) -> None:
    """The timer that ends the cursors of all databases whose idle time has passed."""
    for catalog in each_catalog(call):
        catalog.cursors.drop_idle(call.now_ms)
