"""The value of a key: elements in dense rows, and the search for the nearest ones.

A set that was loaded or copied has no graph yet. A timer builds it row by row, and queries scan the rows
that it has not reached. So their results are right from the start, and only become faster.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import chain
from typing import Self
from weakref import WeakValueDictionary

import numpy as np
from sortedcontainers import SortedList

from shoal.node.modules.vector_sets import stored_form
from shoal.node.modules.vector_sets.graph import MAX_CANDIDATES, Graph, bytes_per_element
from shoal.node.modules.vector_sets.records import LINKS, Layout, Vector
from shoal.plugin import Call, Execute, Item, Items, Loading, ModuleValue, data_type

DEFAULT_LINKS, DEFAULT_EFFORT = 16, 200
MIN_GRAPH_ROWS = 100
MIN_APPROXIMATE_ROWS = 1000
"""Up to this size, a scan is about as quick as the graph."""

_LINK_EFFORT = 2 * LINKS
_SCANNED_BYTES = 256 * 1024
"""Of the records in one step of a scan, so that they stay in the CPU's cache."""
_EMPTY_BYTES, _GRAPH_BYTES, _ROW_BYTES, _ATTRIBUTES_BYTES = 1500, 30_000, 200, 40
_ROWS_PER_PIECE = 2000
_STEP_NS = 1_000_000

_unfinished: WeakValueDictionary[int, VectorSet] = WeakValueDictionary()
"""The sets whose graphs lack rows."""


@data_type("vectorset")
class VectorSet(ModuleValue):
    saves_while_changing = True

    def __init__(self, layout: Layout, links: int, projection: Vector | None) -> None:
        self.layout, self.links, self.projection = layout, links, projection
        self.rows: dict[bytes, int] = {}
        self.names: list[bytes] = []
        self.records: list[bytes] = []
        self.attributes: list[bytes] = []
        """JSON texts, which are empty for none."""
        self.sorted_names = SortedList()
        self.attribute_count = self.last_id = self._text_bytes = 0
        self.graph: Graph | None = None

    def __len__(self) -> int:
        return len(self.names)

    # --- changing ----------------------------------------------------------------------------------

    def put(self, name: bytes, record: bytes, effort: int) -> bool:
        """Add an element or replace its vector. Returns whether it is new."""
        linked_ids = [self.layout.tail(self.records[row])[2] for row in self._rows_to_link(record)]
        self.last_id += 1
        record = self.layout.with_links(record, self.last_id, linked_ids)
        row = self.rows.get(name)
        if row is None:
            self._append(name, record)
        else:
            self.records[row] = record
        if row is not None and self.graph is not None and row < self.graph.size:
            self.graph.put(row, record, effort)
        elif row is None:
            self.extend_graph(effort)
        return row is None

    def _append(self, name: bytes, record: bytes) -> None:
        self.rows[name] = len(self.names)
        self.names.append(name)
        self.records.append(record)
        self.attributes.append(b"")
        self.sorted_names.add(name)
        self._text_bytes += len(name)

    def set_attributes(self, row: int, text: bytes) -> None:
        old, self.attributes[row] = self.attributes[row], text
        self.attribute_count += bool(text) - bool(old)
        self._text_bytes += len(text) - len(old)

    def remove(self, name: bytes) -> None:
        """The last row takes the element's place."""
        row, last = self.rows.pop(name), len(self) - 1
        self.set_attributes(row, b"")
        self.sorted_names.remove(name)
        self._text_bytes -= len(name)
        for column in (self.names, self.records, self.attributes):
            column[row] = column[last]
            column.pop()
        if row < last:
            self.rows[self.names[row]] = row
        if self.graph is None:
            return
        if len(self) < max(self.graph.peak_size // 4, MIN_GRAPH_ROWS // 2):
            self.graph = None  # it keeps the memory of removed rows
            self.extend_graph()
        elif last < self.graph.size:
            self.graph.remove(row)
        elif row < self.graph.size:
            self.graph.put(row, self.records[row], DEFAULT_EFFORT)

    def extend_graph(self, effort: int = DEFAULT_EFFORT) -> None:
        """Add the next row that the graph lacks, and leave any others to the timer."""
        if self.graph is None and len(self) >= MIN_GRAPH_ROWS:
            self.graph = Graph(self.layout, self.links)
        while self.graph is not None and self.graph.size < len(self):
            self.graph.put(self.graph.size, self.records[self.graph.size], effort)
            if len(self) > MIN_GRAPH_ROWS:
                break
        if self.graph is not None and self.graph.size < len(self):
            _unfinished[id(self)] = self
        else:
            _unfinished.pop(id(self), None)

    # --- searching ---------------------------------------------------------------------------------

    def is_approximate(self, count: int) -> bool:
        """Whether to ask the graph for this many candidates, instead of scanning its rows."""
        linked = 0 if self.graph is None else self.graph.size
        return count <= MAX_CANDIDATES and linked > max(MIN_APPROXIMATE_ROWS, 4 * count)

    def nearest(self, query: bytes, count: int, effort: int | None) -> tuple[list[int], list[float]]:
        """Return the nearest rows and their distances. Without an `effort`, the result is exact."""
        if self.graph is None or effort is None or not self.is_approximate(max(count, effort)):
            return self._nearest_of(query, range(len(self)), count)
        # The graph has less precision than the records, so a few more are measured.
        rows = self.graph.candidates(query, max(count, effort))[: 2 * count]
        if self.graph.size < len(self):
            rows += self._nearest_of(query, range(self.graph.size, len(self)), count)[0]
        return self._nearest_of(query, rows, count)

    def _nearest_of(self, query: bytes, rows: Sequence[int], count: int) -> tuple[list[int], list[float]]:
        step, records = max(_SCANNED_BYTES // self.layout.record_bytes, 1), self.records
        parts = [
            self.layout.distances(query, [records[row] for row in rows[start : start + step]])
            for start in range(0, max(len(rows), 1), step)
        ]
        distances = np.concatenate(parts)
        best = np.argpartition(distances, count)[:count] if count < len(rows) // 4 else np.arange(len(rows))
        best = best[distances[best].argsort(kind="stable")[:count]]
        return [rows[index] for index in best.tolist()], distances[best].tolist()

    def _rows_to_link(self, record: bytes) -> list[int]:
        if self.graph is not None and self.is_approximate(_LINK_EFFORT):
            return self.graph.candidates(record, _LINK_EFFORT)[:LINKS]
        latest = range(max(len(self) - MIN_APPROXIMATE_ROWS, 0), len(self))
        return self._nearest_of(record, latest, LINKS)[0]

    # --- as a value --------------------------------------------------------------------------------

    def _contents(self) -> stored_form.Contents:
        columns = self.names[:], self.records[:], self.attributes[:]
        return stored_form.Contents(self.layout, self.links, self.projection, *columns)

    def copied(self) -> Self:
        copy = type(self)(self.layout, self.links, self.projection)
        copy.names, copy.records, copy.attributes = self._contents()[-3:]
        copy.rows, copy.sorted_names = self.rows.copy(), self.sorted_names.copy()
        copy.attribute_count, copy.last_id = self.attribute_count, self.last_id
        copy._text_bytes = self._text_bytes
        copy.extend_graph()
        return copy

    def memory_bytes(self) -> int:
        """Counts the graph as complete, so that the timer changes no figure."""
        size = _EMPTY_BYTES + len(self) * (_ROW_BYTES + self.layout.record_bytes)
        size += self._text_bytes + self.attribute_count * _ATTRIBUTES_BYTES
        if self.graph is not None:
            size += _GRAPH_BYTES + len(self) * bytes_per_element(self.layout, self.links)
        return size + (0 if self.projection is None else self.projection.nbytes)

    def effort(self) -> int:
        return len(self) * 2 * LINKS + self.memory_bytes() // 1000

    def save(self) -> Iterator[Item]:
        return stored_form.save(self._contents())

    @classmethod
    def load(cls, items: Items) -> Loading[Self]:
        header = yield from stored_form.load_header(items)
        loaded, ids = cls(header.layout, header.links, header.projection), set[int]()
        for _ in range(header.size):
            name, attributes, record, id_ = yield from stored_form.load_element(items, header)
            if name in loaded.rows or id_ in ids:
                raise ValueError("a vector set has an element twice")
            ids.add(id_)
            loaded._append(name, record)
            loaded.set_attributes(len(loaded) - 1, attributes)
            loaded.last_id = max(loaded.last_id, id_)
        loaded.extend_graph()
        return loaded

    def digest(self) -> Iterator[Item]:
        yield from (self.layout.dimensions, int(self.layout.quantization), self.links)
        for name in self.sorted_names:
            row = self.rows[name]
            yield from (name, self.attributes[row], self.layout.contents(self.records[row]))

    def check(self) -> None:
        assert self.rows == {name: row for row, name in enumerate(self.names)}
        assert list(self.sorted_names) == sorted(self.names)
        assert len(self.records) == len(self.attributes) == len(self) > 0
        assert self.attribute_count == sum(map(bool, self.attributes))
        assert self._text_bytes == sum(map(len, chain(self.names, self.attributes)))
        assert self.graph is None or self.graph.size <= len(self)

    def pieces(self) -> list[object]:
        return [
            column[start : start + _ROWS_PER_PIECE]
            for column in (self.names, self.records, self.attributes)
            for start in range(0, len(self), _ROWS_PER_PIECE)
        ]


def extend_graphs(call: Call, execute: Execute) -> bool:
    until_ns = call.clock_ns() + _STEP_NS
    for _ in range(MIN_GRAPH_ROWS):
        if not _unfinished or call.clock_ns() > until_ns:
            break
        next(iter(_unfinished.values())).extend_graph()
    return bool(_unfinished)
