"""FT.AGGREGATE and FT.CURSOR. Each shard loads its rows, and the node that was asked runs the stages."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, TypeAlias

import numpy as np

from shoal.node.modules.search.aggregate_options import AggregateOptions
from shoal.node.modules.search.aggregation.cursors import Cursor
from shoal.node.modules.search.aggregation.pipeline import Arrange, checked
from shoal.node.modules.search.aggregation.values import Row, as_reply
from shoal.node.modules.search.catalog import Catalog
from shoal.node.modules.search.documents import read_document, source_of
from shoal.node.modules.search.index.parts import Ids
from shoal.node.modules.search.matching import Matches, Request, find_matches
from shoal.node.modules.search.options import MAX_RESULTS
from shoal.node.modules.search.ranking import first_by_number
from shoal.node.modules.search.searching import result_map
from shoal.node.modules.search.words import Words, to_count, to_number
from shoal.plugin import OK, Call, CommandError, Execute, Reply

Part: TypeAlias = list[Any]
"""What one shard has found: the number of its matches, and their rows, ages and keys, oldest first."""


class Aggregation(Request):
    def __init__(self, call: Call, name: bytes, words: Sequence[bytes]) -> None:
        """`words` are the query and the options."""
        if not words:
            raise CommandError("No query string provided")
        options = self.options = AggregateOptions(Words(words[1:]), call.rng)
        super().__init__(call, name, words[0], options)
        options.resolve(self.definition.by_name, self.distance_names + [b"__score"] * options.adds_scores)

    # --- on each shard -----------------------------------------------------------------------------

    def part(self, call: Call) -> Part:
        matches = find_matches(call, self, self.options, self.options.adds_scores)
        index, total = matches.index, len(matches.ids)
        wanted = min(self._needed_rows(total), total)
        if wanted > MAX_RESULTS:
            raise CommandError(f"The query matches more than {MAX_RESULTS} documents")
        if not wanted:
            return [total, [], [], []]
        ages = index.ages[matches.ids]
        positions = first_by_number(None, ages, wanted)
        ids = matches.ids[positions]
        keys = list(map(index.keys.__getitem__, ids.tolist()))
        rows: list[Row] = [{} for _ in keys]
        for name, column in matches.distances.items():
            self._fill(rows, name, column[positions].tolist())
        if self.options.adds_scores:
            self._fill(
                rows, b"__score", np.broadcast_to(matches.scores, total)[positions].astype(float).tolist()
            )
        self._load(call, matches, ids, keys, rows)
        return [total, rows, ages[positions].tolist(), keys]

    def _needed_rows(self, total: int) -> int:
        first = self.options.stages[0] if self.options.stages else None
        if isinstance(first, Arrange) and not first.keys and first.limit is not None and not self.nearest:
            return first.offset + first.limit
        return total

    def _fill(self, rows: list[Row], name: bytes, values: Sequence[Any]) -> None:
        self.check()
        for row, value in zip(rows, values, strict=True):
            if value is not None and value == value:
                row[name] = value

    def _load(self, call: Call, matches: Matches, ids: Ids, keys: list[bytes], rows: list[Row]) -> None:
        """Take each field from the index if it has the value, and otherwise from the document."""
        index, definition, as_array = matches.index, self.definition, self.dialect >= 3
        columns: dict[bytes, Sequence[Any]] = {}
        for name, source in self.options.loads.items():
            self.check()
            if source == b"__key":
                columns[name] = keys
            elif source in index.numbers:
                columns[name] = index.numbers[source].firsts[ids].tolist()
            elif source in index.sort_values:
                columns[name] = list(map(index.sort_values[source].values.__getitem__, ids.tolist()))
        # Reading a document can delete it, so the index is not used from here on.
        needs_documents = self.options.loads_all or len(columns) < len(self.options.loads)
        reading = checked(keys if needs_documents else (), self.check)
        documents = [read_document(call.db, key, definition.is_json) for key in reading]
        for name, source in self.options.loads.items():
            if name not in columns:
                if (stored := source_of(definition, source)) is None:
                    continue
                path, is_numeric = stored
                found = checked(documents, self.check)
                values = [
                    each and (each.text(path, True) if as_array else each.first(path)) for each in found
                ]
                columns[name] = [
                    to_number(each) if is_numeric and type(each) is bytes else each for each in values
                ]
            self._fill(rows, name, columns.pop(name))
        for row, document in checked(zip(rows, documents, strict=False), self.check):
            pairs = iter(document.everything(as_array) if document and self.options.loads_all else ())
            for name, value in zip(pairs, pairs, strict=True):
                row.setdefault(name, value)

    # --- on the node that was asked ----------------------------------------------------------------

    def merge(self, call: Call, parts: Sequence[Part]) -> Reply:
        if call.is_clustered:
            self.restart_clock(call)
        total, rows = parts[0][:2] if len(parts) == 1 else self._merged(parts)
        for stage in self.options.stages:
            before, rows = len(rows), stage.run(rows, self.check)
            if not isinstance(stage, Arrange) and len(rows) != before:
                total = len(rows)
        if self.options.cursor is None:
            return _reply(call, total, list(checked(rows, self.check)))
        rows.reverse()
        return _read(call, Cursor(self.definition.name, rows, total, *self.options.cursor), 0)

    def _merged(self, parts: Sequence[Part]) -> tuple[int, list[Row]]:
        total = sum(part[0] for part in parts)
        found = [entry for _, rows, ages, keys in parts for entry in zip(ages, keys, rows, strict=True)]
        if self.nearest is not None:
            name = self.distance_names[-1]
            found = sorted(found, key=lambda entry: (entry[2][name], entry[1]))[: self.nearest.count]
            total = len(found)
        found.sort(key=lambda entry: entry[:2])
        return total, [row for _, _, row in found]


def _reply(call: Call, total: int, rows: list[Row]) -> Reply:
    if call.protocol == 3:
        shown = ({name: as_reply(value) for name, value in row.items()} for row in rows)
        return result_map(total, [{b"extra_attributes": row, b"values": []} for row in shown])
    return [
        total,
        *([each for name, value in row.items() for each in (name, as_reply(value))] for row in rows),
    ]


def _read(call: Call, cursor: Cursor, id_: int) -> Reply:
    """Return the next rows and the cursor's id, which is 0 at the end. A new cursor has none yet."""
    cursors = call.module_data(Catalog).cursors
    if len(cursor.rows) <= cursor.count:
        cursors.by_id.pop(id_, None)
        id_ = 0
    elif not id_:
        id_ = cursors.add(cursor, call.rng)
    cursor.expiry_ms = call.now_ms + cursor.idle_ms
    rows = [cursor.rows.pop() for _ in range(min(cursor.count, len(cursor.rows)))]
    return [_reply(call, cursor.total, rows), id_]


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
    if words := Words(options):
        words.choice("FT.CURSOR READ", (b"COUNT",))
        cursor.count = words.count("COUNT") or cursor.count
    return _read(call, cursor, id_)


def drop_idle_cursors(call: Call, execute: Execute) -> None:
    call.module_data(Catalog).cursors.drop_idle(call.now_ms)
