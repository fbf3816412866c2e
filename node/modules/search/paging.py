"""Pulls the rows of an aggregation in steps, and replies with all of them or with a cursor's next page."""

from __future__ import annotations

from collections.abc import Callable, Container, Generator, Iterator, Sequence
from dataclasses import dataclass
from typing import Any

from shoal.node.modules.search.aggregating import Aggregation, Ask
from shoal.node.modules.search.aggregation.batches import Batch, Column, replies_of, rows_per_batch, values_of
from shoal.node.modules.search.aggregation.cursors import Cursor
from shoal.node.modules.search.aggregation.output import MAX_BYTES_AT_ONCE, PART_BYTES, Output, spliced
from shoal.node.modules.search.aggregation.values import as_reply
from shoal.node.modules.search.catalog import Catalog
from shoal.node.modules.search.cluster.parts import PART
from shoal.node.modules.search.cluster.queries import PARTIAL_WARNING, InSteps, ask_shards
from shoal.node.modules.search.loading import EVERYTHING
from shoal.node.modules.search.searching import result_map
from shoal.node.modules.search.words import Words, to_count
from shoal.plugin import OK, Answers, Call, CommandError, Execute, Reply, Steps, encode_reply

_HERE = object()
"""The answer of a node that has all documents, and so needs no network."""


@dataclass
class _Page:
    rows: Output
    count: int = 0
    is_last: bool = False

    @classmethod
    def of(cls, query: Aggregation) -> _Page:
        return cls(Output(query.call.protocol, query.budget, as_reply))


class Pager:
    """Nothing that it refers to refers back to it. So its query ends as soon as it is dropped."""

    def __init__(self, query: Aggregation, finish: Callable[[Reply], Reply] = lambda reply: reply) -> None:
        self._query, self._finish = query, finish
        self._stream = _pages(query)

    def read(self, call: Call, id_: int = 0, size: int = 0) -> Steps:
        if id_:
            self._query.begin_page(call, size)
        return self._go_on(call, id_)

    def _go_on(self, call: Call, id_: int) -> Steps:
        try:
            item = yield from self._query.pull(self._stream)
            if isinstance(item, Ask):
                return self._ask(call, id_, item)
            reply = self._reply(call, id_, item)
            return spliced(reply, call.protocol) if item.rows.size > PART_BYTES else reply
        except BaseException:  # also when the client has left
            self._stream.close()
            raise

    def _ask(self, call: Call, id_: int, ask: Ask) -> Reply:
        def merge(answers: Answers) -> Reply:
            ask.answers = None if answers and answers[0] is _HERE else answers
            return call.run_in_steps(self._go_on(call, id_))

        query, words = self._query, (*self._query.words, *ask.options)
        former = b"FT.AGGREGATE", *words
        return ask_shards(
            call,
            query.entry,
            (PART, *words),
            lambda: _HERE,
            merge,
            query.options,
            InSteps(former, query.timeout_ms),
        )

    def _reply(self, call: Call, id_: int, page: _Page) -> Reply:
        query = self._query
        if call.protocol == 3:
            results = result_map(query.total, page.rows.take_array(page.count))
            results[b"warning"] = [] if query.is_complete else [PARTIAL_WARNING]
            reply: Reply = results
        else:
            reply = page.rows.take(b"*%d\r\n:%d\r\n" % (page.count + 1, query.total))
        if page.is_last or query.options.cursor is None:
            self._stream.close()
            return self._finish(reply if query.options.cursor is None else [reply, 0])
        cursors, name = call.module_data(Catalog).cursors, query.definition.name
        id_ = id_ or cursors.new_id(name, call.rng)
        cursors.by_id[id_] = Cursor(name, self.read, call.now_ms + query.options.cursor[1])
        finish, self._finish = self._finish, lambda reply: reply
        return finish([reply, id_])


def _pages(query: Aggregation) -> Generator[Any, None, None]:
    """A full page waits for one more row, so that the last page can say that it is."""
    page = _Page.of(query)
    try:
        for batch in query.rows():
            if type(batch) is not Batch:
                yield batch
                continue
            start, most = 0, rows_per_batch(16 * len(batch.columns)) // 4
            while start < len(batch):
                if page.count >= query.page_size:
                    query.budget.release(page.rows.size)
                    yield page
                    page = _Page.of(query)
                piece = batch.sliced(start, start + min(query.page_size - page.count, most))
                yield from _write_rows(piece, page.rows, query)
                page.count += len(piece)
                start += len(piece)
        page.is_last = True
        yield page
    finally:
        query.close()


def _write_rows(batch: Batch, output: Output, query: Aggregation) -> Iterator[None]:
    size = batch.size() + len(batch) * sum(len(name) + 16 for name in batch.columns)
    is_small = size <= MAX_BYTES_AT_ONCE
    rows = _rows_of(batch, query.options.computed, replies_of if is_small else values_of)
    query.budget.spend(2 * len(batch) * (len(batch.columns) + 1), size * is_small)
    if output.protocol == 3:
        rows = [{b"extra_attributes": row, b"values": []} for row in rows]
    if is_small:
        output.add(encode_reply(rows, output.protocol).partition(b"\n")[2])  # without their count
    else:
        for row in rows:
            yield from output.write(row)
    yield


def _rows_of(
    batch: Batch, computed: Container[bytes], listed: Callable[[Column], list[Any]]
) -> list[dict[bytes, Any]]:
    """A field that a document lacks is left out. A null that a stage has computed is shown."""
    rows: list[dict[bytes, Any]] = [{} for _ in range(len(batch))]
    for name, column in batch.columns.items():
        if name == EVERYTHING:
            for row, words in zip(rows, values_of(column), strict=True):
                _add_missing(row, words or ())
            continue
        shows_null = name in computed
        for row, value in zip(rows, listed(column), strict=True):
            if value is not None or shows_null:
                row[name] = value
    return rows


def _add_missing(row: dict[bytes, Any], words: Any) -> None:
    pairs = iter(words)
    for name, value in zip(pairs, pairs, strict=True):
        row.setdefault(name, value)


def ft_cursor(call: Call, action: bytes, name: bytes, number: bytes, *options: bytes) -> Reply:
    catalog, id_ = call.module_data(Catalog), to_count(number)
    if id_ is None:
        raise CommandError("Bad cursor ID")
    catalog.cursors.drop_idle(call.now_ms)
    cursor, entry = catalog.cursors.by_id.get(id_), catalog.find(name)
    if cursor is not None and (entry is None or entry.definition.name != cursor.index):
        cursor = None
    if action.upper() == b"DEL":
        if cursor is None:
            raise CommandError("Cursor does not exist")
        del catalog.cursors.by_id[id_]
        return OK
    if action.upper() != b"READ":
        raise CommandError("Unknown subcommand")
    if cursor is None:
        raise CommandError("Cursor not found")
    size = _page_size(options)
    del catalog.cursors.by_id[id_]
    return call.run_in_steps(cursor.read(call, id_, size))


def _page_size(options: Sequence[bytes]) -> int:
    if not (words := Words(options)):
        return 0
    words.choice("FT.CURSOR READ", (b"COUNT",))
    return words.count("COUNT")


def drop_idle_cursors(call: Call, execute: Execute) -> None:
    call.module_data(Catalog).cursors.drop_idle(call.now_ms)
