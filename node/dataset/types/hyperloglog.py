"""HyperLogLog: counts distinct elements within about 0.81 %, in at most 12 KB.

An element's hash chooses one of 16,384 registers and, by its trailing zero bits, a rank; the register keeps
the greatest rank it has seen. Many distinct elements make high ranks likely, so the ranks give an estimate.

A sketch is a string in Redis's format, byte for byte: the magic "HYLL", a byte for the encoding, three
unused ones, eight for the cached cardinality (little-endian; the top bit says that it is out of date),
then the registers: dense or sparse, see `algorithms/hll_loops.py`.

Source: Redis's description of the format; Otmar Ertl, "New cardinality estimation algorithms for HyperLogLog
sketches", arXiv:1702.01284.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from shoal.node.implementation import IS_COMPILED

if IS_COMPILED and not TYPE_CHECKING:
    from shoal.node.dataset.native import hll_loops
else:
    from shoal.node.dataset.algorithms import hll_loops

REGISTERS = 16384
HEADER_SIZE = 16
DENSE = 0
SPARSE = 1

_MAGIC = b"HYLL"
_ENCODING_AT = 4
_CARDINALITY = slice(8, 16)
_OUT_OF_DATE_AT = 15
_OUT_OF_DATE = 0x80

CorruptSketchError = hll_loops.CorruptSketchError
count = hll_loops.count
estimate = hll_loops.estimate
merge_into = hll_loops.merge_into
raise_all = hll_loops.raise_all
set_ranks = hll_loops.set_ranks


def empty() -> bytearray:
    """Return an empty sketch: a sparse one, with a single run of 16,384 empty registers."""
    return bytearray(_MAGIC + bytes([SPARSE]) + bytes(11) + b"\x7f\xff")


def describe(data: bytes | bytearray, start: int = HEADER_SIZE) -> bytes:
    """The runs of sparse registers that begin at `start`, as PFDEBUG DECODE shows them."""
    return hll_loops.describe(bytearray(HEADER_SIZE) + data[start:])


def is_sketch(data: bytes | bytearray) -> bool:
    """Whether the header and size are valid. Sparse registers may still turn out to be corrupt."""
    return as_sketch(data) is not None


def as_sketch(data: bytes | bytearray) -> bytearray | None:
    """Return the data as a `bytearray` if `is_sketch`. A string of another kind is not copied."""
    if isinstance(data, bytearray):
        return data if hll_loops.is_sketch(data) else None
    return as_sketch(bytearray(data)) if data.startswith(_MAGIC) else None


def is_sparse(data: bytes | bytearray) -> bool:
    return data[_ENCODING_AT] == SPARSE


def as_bytearray(data: bytes | bytearray) -> bytearray:
    return data if isinstance(data, bytearray) else bytearray(data)


def add(sketch: bytearray, elements: Iterable[bytes], sparse_max_bytes: int) -> int:
    """Add elements and return how many changed the sketch. The caller invalidates the cardinality."""
    return sum(hll_loops.add(sketch, element, sparse_max_bytes) for element in elements)


def make_dense(sketch: bytearray) -> bool:
    """Convert to dense. Returns False if already dense; raises CorruptSketchError for invalid runs."""
    if not is_sparse(sketch):
        return False
    set_ranks(sketch, ranks_of(sketch))
    return True


def ranks_of(sketch: bytes | bytearray) -> bytearray:
    """Return the rank in each register. Raises CorruptSketchError for invalid sparse runs."""
    ranks = bytearray(REGISTERS)
    merge_into(ranks, as_bytearray(sketch))
    return ranks


class Union:
    """The union of several sketches, for PFCOUNT and PFMERGE. No sketch may change while it is in use.

    Dense sketches are merged as they are, in `_dense`. Sparse ones are merged in `_ranks`, a byte for each
    register.
    """

    _dense: bytearray | None = None
    _ranks: bytearray | None = None

    def add(self, sketch: bytearray) -> None:
        """Merge a sketch into the union. Raises CorruptSketchError for invalid sparse runs."""
        if sketch[_ENCODING_AT] == SPARSE:
            self._ranks = self._ranks or bytearray(REGISTERS)
            merge_into(self._ranks, sketch)
        else:
            self._dense = sketch if self._dense is None else hll_loops.merged(self._dense, sketch)

    def count(self) -> int:
        if self._ranks is None:
            return 0 if self._dense is None else count(self._dense)
        if self._dense is not None:
            merge_into(self._ranks, self._dense)
        return estimate(self._ranks)

    def store_in(self, sketch: bytearray, sparse_max_bytes: int) -> None:
        """Write the union to a sketch that is empty or was added. It becomes dense if any of them is."""
        if self._dense is not None and self._ranks is not None:
            merge_into(self._ranks, self._dense)
            set_ranks(sketch, self._ranks)
        elif self._dense is not None:
            sketch[HEADER_SIZE:] = self._dense[HEADER_SIZE:]
            sketch[_ENCODING_AT] = DENSE
        elif self._ranks is not None:
            raise_all(sketch, self._ranks, sparse_max_bytes)


def invalidate(sketch: bytearray) -> None:
    """Mark the cached cardinality as stale."""
    sketch[_OUT_OF_DATE_AT] |= _OUT_OF_DATE


def known_cardinality(sketch: bytes | bytearray) -> int | None:
    """Return the cached cardinality, or None if it is stale."""
    if sketch[_OUT_OF_DATE_AT] & _OUT_OF_DATE:
        return None
    return int.from_bytes(sketch[_CARDINALITY], "little")


def note_cardinality(sketch: bytearray, cardinality: int) -> None:
    """Cache the cardinality in the header."""
    sketch[_CARDINALITY] = cardinality.to_bytes(8, "little")
