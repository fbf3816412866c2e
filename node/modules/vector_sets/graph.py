"""The HNSW graph of a large set. It only proposes candidates, and is never saved."""

from __future__ import annotations

from typing import Any

import numpy as np
from numpy.typing import NDArray

from shoal.node.modules.vector_sets.records import Layout, Quantization

MAX_CANDIDATES = 10_000
"""A search in the graph cannot be interrupted. A query that wants more scans the set."""
MAX_LINKS = 256
"""More would only cost memory."""
_NODE_BYTES = 70


def bytes_per_element(layout: Layout, links: int) -> int:
    code_bytes = layout.code_bytes // 2 if layout.quantization is Quantization.f32 else layout.code_bytes
    return _NODE_BYTES + code_bytes + 9 * min(links, MAX_LINKS)


class Graph:
    """Its labels are the first `size` rows of the set."""

    def __init__(self, layout: Layout, links: int) -> None:
        from usearch.index import Index

        self._layout = layout
        self.size = self.peak_size = 0
        is_binary = layout.quantization is Quantization.bin
        self._index: Any = Index(
            ndim=layout.code_bytes * 8 if is_binary else layout.dimensions,
            metric="hamming" if is_binary else "cos",
            dtype=["f16", "i8", "b1"][layout.quantization],
            connectivity=min(links, MAX_LINKS),
            expansion_search=1,
        )

    @property
    def max_level(self) -> int:
        return int(self._index.max_level)

    def put(self, row: int, record: bytes, effort: int) -> None:
        """Replace a row, or append the next one."""
        if row < self.size:
            self._index.remove(row, threads=1)
        else:
            self.size += 1
            self.peak_size = max(self.peak_size, self.size)
        self._index.expansion_add = min(effort, MAX_CANDIDATES)
        self._index.add(row, self._vector(record), threads=1)

    def remove(self, row: int) -> None:
        """The last row takes the place of the removed one."""
        self._index.remove(row, threads=1)
        self.size -= 1
        if row < self.size:
            self._index.rename(self.size, row)

    def candidates(self, query: bytes, count: int) -> list[int]:
        """Up to `count` rows that are probably the nearest, nearest first."""
        rows: list[int] = self._index.search(self._vector(query), count, threads=1).keys.tolist()
        return rows

    def _vector(self, record: bytes) -> NDArray[Any]:
        code = self._layout.code(record)
        if self._layout.quantization is Quantization.f32:
            code = np.fmax(np.fmin(code, 1), -1).astype(np.float16)
        return code
