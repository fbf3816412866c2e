"""HyperLogLog: counts distinct elements within about 0.81 %, in at most 12 KB.

An element's hash chooses one of 16,384 registers and, by its trailing zero bits, a rank; the register keeps
the greatest rank it has seen. Many distinct elements make high ranks likely, so the ranks give an estimate.

A sketch is a string in Redis's format, byte for byte: the magic "HYLL", a byte for the encoding, three
unused ones, eight for the cached cardinality (little-endian; the top bit says that it is out of date),
then the registers: dense, six bits each from the lowest bit on, or sparse, see `hyperloglog_sparse.py`.

Source: Redis's description of the format; Otmar Ertl, "New cardinality estimation algorithms for HyperLogLog
sketches", arXiv:1702.01284.
"""

from __future__ import annotations

import math
from collections.abc import Iterable

from shoal.node.dataset.algorithms.murmur import murmur_hash_64a
from shoal.node.dataset.types.hyperloglog_sparse import (
    RANK_MAX_SPARSE,
    REGISTERS,
    SparseRegisters,
    expand,
)

HEADER_SIZE = 16
DENSE, SPARSE = 0, 1
DENSE_SIZE = HEADER_SIZE + REGISTERS * 6 // 8
RANK_MAX = 51
"""50 bits of the hash remain after choosing the register. If all are zero, the rank is 51."""

_MAGIC = b"HYLL"
_ENCODING_AT = 4
_CARDINALITY = slice(8, 16)
_OUT_OF_DATE_AT, _OUT_OF_DATE = 15, 0x80
_SEED = 0xADC83B19
_ALPHA = 0.721347520444481703680
"""1 / (2 ln 2)."""


def empty() -> bytearray:
    """Return an empty sketch."""
    return bytearray(_MAGIC + bytes([SPARSE]) + bytes(11) + b"\x7f\xff")


def is_sketch(data: bytes | bytearray) -> bool:
    """Whether the header and size are valid. Sparse registers may still turn out to be corrupt."""
    if len(data) < HEADER_SIZE or data[:4] != _MAGIC or data[_ENCODING_AT] > SPARSE:
        return False
    return is_sparse(data) or len(data) == DENSE_SIZE


def is_sparse(data: bytes | bytearray) -> bool:
    return data[_ENCODING_AT] == SPARSE


def place_of(element: bytes) -> tuple[int, int]:
    """Return an element's register and rank."""
    hashed = murmur_hash_64a(element, _SEED)
    rest = hashed >> 14 | 1 << 50
    return hashed & (REGISTERS - 1), (rest & -rest).bit_length()


# --- changing --------------------------------------------------------------------------------------


def add(sketch: bytearray, elements: Iterable[bytes], sparse_max_bytes: int) -> int:
    """Add elements and return how many changed the sketch. The caller invalidates the cardinality."""
    return raise_registers(sketch, map(place_of, elements), sparse_max_bytes)


def raise_registers(sketch: bytearray, places: Iterable[tuple[int, int]], sparse_max_bytes: int) -> int:
    """Raise registers to at least these ranks, in order, and return how many changed.

    A sparse sketch becomes dense when a rank or its size exceeds the sparse limits.
    """
    changed = 0
    sparse = SparseRegisters(sketch, HEADER_SIZE) if is_sparse(sketch) else None
    try:
        for register, rank in places:
            raised = None
            if sparse is not None and rank <= RANK_MAX_SPARSE:
                raised = sparse.raise_to(register, rank, sparse_max_bytes)
            if raised is None:
                if sparse is not None:
                    sparse.store()
                    sparse = None
                    make_dense(sketch)
                raised = _raise_dense(sketch, register, rank)
            changed += raised
    finally:
        if sparse is not None:
            sparse.store()
    return changed


def _raise_dense(sketch: bytearray, register: int, rank: int) -> bool:
    at, shift = HEADER_SIZE + register * 6 // 8, register * 6 % 8
    pair = int.from_bytes(sketch[at : at + 2], "little")
    if pair >> shift & 63 >= rank:
        return False
    pair = pair & ~(63 << shift) | rank << shift
    size = min(2, len(sketch) - at)
    sketch[at : at + 2] = pair.to_bytes(size, "little")
    return True


def make_dense(sketch: bytearray) -> bool:
    """Convert to dense. Returns False if already dense; raises CorruptSketchError for invalid runs."""
    if not is_sparse(sketch):
        return False
    set_ranks(sketch, expand(sketch, HEADER_SIZE))
    return True


# --- all registers at once -------------------------------------------------------------------------
# Four dense registers fill three bytes, and each takes its bits from one or two of them. Translation tables
# shift thousands of bytes at once, which extracts every fourth register in one step.

_SHIFTED_LEFT = {by: bytes(byte << by & 255 for byte in range(256)) for by in (2, 4, 6)}
_SHIFTED_RIGHT = {by: bytes(byte >> by for byte in range(256)) for by in (2, 4, 6)}
_LOW_SIX = bytes(byte & 63 for byte in range(256))


def ranks_of(sketch: bytes | bytearray) -> bytearray:
    """Return the rank in each register. Raises CorruptSketchError for invalid sparse runs."""
    if is_sparse(sketch):
        return expand(sketch, HEADER_SIZE)
    first, second, third = (bytes(sketch[HEADER_SIZE + at :: 3]) for at in range(3))
    ranks = bytearray(REGISTERS)
    ranks[0::4] = first.translate(_LOW_SIX)
    ranks[1::4] = _bitwise_or(
        first.translate(_SHIFTED_RIGHT[6]), second.translate(_SHIFTED_LEFT[2]).translate(_LOW_SIX)
    )
    ranks[2::4] = _bitwise_or(
        second.translate(_SHIFTED_RIGHT[4]), third.translate(_SHIFTED_LEFT[4]).translate(_LOW_SIX)
    )
    ranks[3::4] = third.translate(_SHIFTED_RIGHT[2])
    return ranks


def greatest(one: bytes | bytearray, other: bytes | bytearray) -> bytearray:
    """Return the maximum of each pair of registers, using one big subtraction.

    A rank never uses the top bit of its byte. With that bit set in `one`, no byte borrows from the next, and
    the bit survives exactly where `one` >= `other`. It is then widened into a mask for its byte.
    """
    a, b = int.from_bytes(one, "little"), int.from_bytes(other, "little")
    no_less = ((a | _TOP_BITS) - b) & _TOP_BITS
    mask = no_less - (no_less >> 7)
    return bytearray((a & mask | b & ~mask & _RANK_BITS).to_bytes(REGISTERS, "little"))


_TOP_BITS = int.from_bytes(b"\x80" * REGISTERS, "little")
_RANK_BITS = int.from_bytes(b"\x7f" * REGISTERS, "little")


def set_ranks(sketch: bytearray, ranks: bytearray) -> None:
    """Give a sketch dense registers with these ranks."""
    sketch[HEADER_SIZE:] = _pack(ranks)
    sketch[_ENCODING_AT] = DENSE


def _pack(ranks: bytearray) -> bytes:
    """Dense registers with these ranks."""
    first, second, third, fourth = (bytes(ranks[at::4]) for at in range(4))
    packed = bytearray(DENSE_SIZE - HEADER_SIZE)
    packed[0::3] = _bitwise_or(first, second.translate(_SHIFTED_LEFT[6]))
    packed[1::3] = _bitwise_or(second.translate(_SHIFTED_RIGHT[2]), third.translate(_SHIFTED_LEFT[4]))
    packed[2::3] = _bitwise_or(third.translate(_SHIFTED_RIGHT[4]), fourth.translate(_SHIFTED_LEFT[2]))
    return bytes(packed)


def _bitwise_or(one: bytes, other: bytes) -> bytes:
    """Return the bitwise OR."""
    bits = int.from_bytes(one, "little") | int.from_bytes(other, "little")
    return bits.to_bytes(len(one), "little")


# --- counting --------------------------------------------------------------------------------------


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


def estimate(ranks: bytes | bytearray) -> int:
    """Estimate the cardinality from the ranks."""
    histogram = [ranks.count(rank) for rank in range(RANK_MAX + 1)]
    size = float(REGISTERS)
    total = size * _tau((size - histogram[RANK_MAX]) / size)
    for rank in range(RANK_MAX - 1, 0, -1):
        total = (total + histogram[rank]) * 0.5
    total += size * _sigma(histogram[0] / size)
    return math.floor(_ALPHA * size * size / total + 0.5)


def _sigma(share: float) -> float:
    """The correction term for empty registers."""
    if share == 1:
        return math.inf
    weight, total, before = 1.0, share, -1.0
    while total != before:
        share *= share
        before = total
        total += share * weight
        weight += weight
    return total


def _tau(share: float) -> float:
    """The correction term for saturated registers."""
    if share in (0, 1):
        return 0.0
    weight, total, before = 1.0, 1 - share, -1.0
    while total != before:
        share = math.sqrt(share)
        before = total
        weight *= 0.5
        total -= (1 - share) ** 2 * weight
    return total / 3
