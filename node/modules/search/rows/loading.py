"""Makes the columns of an aggregation: from the index if it has the values, or else from the documents.

The index has the keys, the numbers of NUMERIC fields, and in `sort_values` the strings of SORTABLE fields.
`feeds_groups` says that the rows go to a GROUPBY, which is quicker with dictionary-encoded (`Coded`) strings.
The budget counts work with `spend` and memory with `hold`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial
from typing import Any

from shoal.node.modules.json import api as json
from shoal.node.modules.search.aggregate_options import KEY, AggregateOptions
from shoal.node.modules.search.aggregation.batches import (
    CALL_UNITS,
    ROWS_PER_UNIT,
    Coded,
    Column,
    column_size,
    picked,
)
from shoal.node.modules.search.aggregation.functions import MATCHED_TERMS
from shoal.node.modules.search.aggregation.values import VALUE_BYTES, Value, shown_as
from shoal.node.modules.search.documents import JsonDocument, source_of
from shoal.node.modules.search.index.parts import Ids
from shoal.node.modules.search.index.search_index import SearchIndex
from shoal.node.modules.search.matching import QueryRequest
from shoal.node.modules.search.rows.matched_terms import MatchedTerms
from shoal.node.modules.search.words import to_number

EVERYTHING = b"\0*"
"""The column of LOAD *. Each of its values has alternating names and values."""

MIN_CODED = 200
"""GROUPBY looks up fewer strings more quickly one by one than numpy finds the distinct ones."""

_AT_ONCE = 64
"""How many values of hashes are read before their size is counted."""
_JSON_UNITS = 16


class Loader:
    """Loads the columns that an aggregation needs, for one batch of documents at a time."""

    def __init__(
        self, query: QueryRequest, options: AggregateOptions, index: SearchIndex, feeds_groups: bool
    ) -> None:
        self._db = query.db
        self._index = index
        self._budget = query.budget
        self._is_filled = query.db.index_progress(query.entry) == 1
        """Whether the index has finished its scan of the existing keys."""
        self._is_json = index.definition.is_json
        self._as_array = self._is_json and (query.dialect >= 3 or options.expands_json)
        """Whether a reply shows all values of a JSON path, as an array."""
        self._sources = options.loads
        """By the name of a column: the field or path that it comes from."""
        self._feeds_groups = feeds_groups
        self.names = list(options.loads)
        if options.loads_all and not options.is_grouped:
            self.names.append(EVERYTHING)
        self._terms: MatchedTerms | None = None
        if options.needs_terms:
            self.names.append(MATCHED_TERMS)
            self._terms = MatchedTerms(query, options)
        self._indexed = {name for name in options.loads if self._has(name, name in options.implied)}
        self.needs_documents = len(self._indexed) < len(self.names)
        self.most_documents = 64 if self._is_json else 1024
        """In one batch. That bounds a pause where large documents follow small ones."""

    def _has(self, name: bytes, is_implied: bool) -> bool:
        """Return whether the index can give a column, so that no document has to be read for it.

        The index has only the first of several JSON values, and may have a string in lower case. That is good
        enough for a name that `is_implied`: one that a stage uses without LOAD. After FT.ALTER, the index
        lacks the new fields of the documents that it has not read again.
        """
        index = self._index
        source = self._sources[name]
        if self._as_array or (self._is_json and not is_implied):
            return source == KEY
        if source in index.sort_values:
            return self._is_filled if index.sort_values[source].keeps_case else is_implied
        return source == KEY or (source in index.numbers and self._is_filled)

    def is_indexed(self, name: bytes) -> bool:
        return name in self._indexed

    def indexed(self, ids: Ids, names: Iterable[bytes]) -> dict[bytes, Column]:
        """Return those of the columns that the index has. They share its strings, and so take no memory."""
        index = self._index
        columns: dict[bytes, Column] = {}
        expiries = index.expiries
        now_ms = self._db.keyspace.now_ms
        for name in names:
            if name not in self._indexed:
                continue
            source = self._sources[name]
            if source == KEY:
                columns[name] = picked(index.keys, ids.tolist())
            elif source in index.numbers:
                columns[name] = expiries.live_numbers(source, ids, now_ms, index.numbers[source].firsts[ids])
            elif self._feeds_groups and len(ids) >= MIN_CODED and source not in expiries.counts:
                columns[name] = Coded(*index.sort_values[source].coded(ids))
            else:
                columns[name] = expiries.live_values(source, ids, now_ms, index.sort_values[source].of(ids))
            self._budget.spend(CALL_UNITS + len(ids) // (4 if type(columns[name]) is list else ROWS_PER_UNIT))
        return columns

    def load(self, ids: Ids) -> dict[bytes, Column]:
        """Return all columns. The budget holds their size."""
        self._budget.spend(CALL_UNITS + len(ids) // ROWS_PER_UNIT)
        columns = self.indexed(ids, self.names)
        if not self.needs_documents:
            return columns
        if self._terms is not None:
            columns[MATCHED_TERMS] = self._terms.column(ids)
        keys = picked(self._index.keys, ids.tolist())
        db = self._db
        documents = (
            [db.read_as(key, json.Document) for key in keys] if self._is_json else db.view_hashes(keys)
        )
        self._budget.spend(len(keys))
        column_of = self._of_json if self._is_json else self._of_hashes
        return {name: columns[name] if name in columns else column_of(documents, name) for name in self.names}

    def _of_hashes(self, hashes: list[Any], name: bytes) -> Column:
        """Read one column from hashes, and charge it to the budget. A hash that is gone gives None."""
        path, is_numeric = (b"", False) if name == EVERYTHING else self._path_of(name)
        column: list[Value] = []
        for start in range(0, len(hashes), _AT_ONCE):
            some = hashes[start : start + _AT_ONCE]
            if name == EVERYTHING:
                values: list[Any] = [None if each is None else self._all_fields(each) for each in some]
            else:
                values = [None if each is None else each.get(path) for each in some]
                self._count(len(some) // 2, VALUE_BYTES * len(some) + sum(map(len, filter(None, values))))
            column += map(_numeric, values) if is_numeric else values
        return column

    def _all_fields(self, fields: Any) -> list[bytes]:
        """Return the alternating names and values of a hash, and charge them to the budget."""
        words = list(fields.flattened())
        self._count(4 + len(words), column_size(words))
        return words

    def _of_json(self, documents: list[Any], name: bytes) -> Column:
        """Read one column from JSON documents, and charge it to the budget. One that is gone gives None."""
        read = self._json_reader(name)
        column: list[Value] = []
        for document in documents:
            column.append(None if document is None else read(JsonDocument(document)))
            self._budget.spend(_JSON_UNITS, 0 if document is None else document.memory_bytes())
            self._budget.hold(column_size(column[-1:]))
        return column

    def _json_reader(self, name: bytes) -> Callable[[JsonDocument], Any]:
        """Return a function that reads this column's value from a JSON document."""
        if name == EVERYTHING:
            return lambda document: document.everything(self._as_array)
        path, is_numeric = self._path_of(name)
        if self._as_array:
            field = self._index.definition.by_name.get(self._sources[name])
            return partial(_with_all_values, path, field is not None and b"SORTABLE" in field.flags)
        return lambda document: _numeric(document.first(path)) if is_numeric else document.first(path)

    def _path_of(self, name: bytes) -> tuple[Any, bool]:
        """Return the path from which a column is read, and whether it has a number.

        A name that means nothing in JSON gets an invalid path, which finds nothing.
        """
        return source_of(self._index.definition, self._sources[name]) or (b"$[", False)

    def _count(self, work: int, size: int) -> None:
        self._budget.spend(work, size)
        self._budget.hold(size)


def _numeric(value: Value) -> Value:
    """Convert a string to a number if it is one."""
    return number if isinstance(value, bytes) and (number := to_number(value)) is not None else value


def _with_all_values(path: bytes, is_sortable: bool, document: JsonDocument) -> Value:
    """Return a path's first value for the stages, together with the array of all values for the reply.

    As in Redis, the only value of a SORTABLE field is shown without brackets.
    """
    first, is_all = document.head(path)
    if is_sortable and is_all:
        return first
    text = document.text(path, True)
    return None if text is None else shown_as(text if first is None else first, text)
