# cython: annotation_typing=False
"""The hash and the registers of a HyperLogLog. `types/hyperloglog.py` explains the sketch and its header.

Dense registers have six bits each, from the lowest bit on. Sparse ones are runs of equal ranks:

    00nnnnnn            n+1 empty registers (ZERO, up to 64)
    01nnnnnn nnnnnnnn   n+1 empty registers (XZERO, up to 16384)
    1rrrrrnn            n+1 registers of rank r+1 (VAL, up to 4, rank up to 32)

The same ranks have several sparse encodings, and GET and DUMP expose the bytes. So an update takes the same
steps as in Redis: split the register's run, then merge equal neighbors among five runs, starting with the
previous one.

A client can store any bytes as a sketch. In the compiled module, `data` and `out` are C pointers, so each
function checks their sizes itself.

`word_casts` loads and stores little-endian words of eight bytes, so that eight registers take one step.
"""

import math

from shoal.node.dataset.algorithms import word_casts

_REGISTERS = 16384
_HEADER_SIZE = 16
_DENSE_SIZE = 16 + 12288
_ENCODING_AT = 4
_RANK_MAX = 51
_RANK_MAX_SPARSE = 32
_XZERO = 0x40
_VAL = 0x80
_ZERO_MAX = 64
_VAL_MAX = 4
_RUNS_TO_JOIN = 5
_NO_ROOM = -1
_SEED = 0xADC83B19
_MULTIPLIER = 0xC6A4A7935BD1E995
_UINT64_MAX = 0xFFFFFFFFFFFFFFFF
_INT64_MAX = 0x7FFFFFFFFFFFFFFF
_TOP_BITS = 0x8080808080808080
_LOW_6_OF_16 = 0x003F003F003F003F
_LOW_12_OF_32 = 0x00000FFF00000FFF
_TOP_BITS_OF_6 = 0x8208208208200000
_ALPHA = 0.721347520444481703680  # 1 / (2 ln 2)

# The rank and the number of registers, by the first byte of a run. A table is faster than a branch, because a
# CPU cannot predict whether the next run is a ZERO or a VAL.
_RANKS = [(run >> 2 & 31) + 1 if run & _VAL else 0 for run in range(256)]
_SPANS = [(run & 3) + 1 if run & _VAL else run + 1 for run in range(256)]


class CorruptSketchError(Exception):
    """The sketch does not have exactly 16,384 registers."""


def murmur_hash_64a(text: bytes, seed: int) -> int:
    """Austin Appleby's MurmurHash2, 64-bit version, which is in the public domain."""
    data = text
    size = len(text)
    state = seed ^ (size * _MULTIPLIER & _UINT64_MAX)
    word = 0
    for at in range(size):
        byte = data[at]
        word |= byte << (at & 7) * 8
        if at & 7 == 7:
            word = word * _MULTIPLIER & _UINT64_MAX
            word = (word ^ word >> 47) * _MULTIPLIER & _UINT64_MAX
            state = (state ^ word) * _MULTIPLIER & _UINT64_MAX
            word = 0
    if size & 7:
        state = (state ^ word) * _MULTIPLIER & _UINT64_MAX
    state = (state ^ state >> 47) * _MULTIPLIER & _UINT64_MAX
    return state ^ state >> 47


def is_sketch(sketch: bytearray) -> bool:
    """Whether the header and size are valid. Sparse registers may still turn out to be corrupt."""
    if len(sketch) < _HEADER_SIZE or not sketch.startswith(b"HYLL"):
        return False
    return sketch[_ENCODING_AT] == 1 or (sketch[_ENCODING_AT] == 0 and len(sketch) == _DENSE_SIZE)


def _is_dense(sketch: bytearray) -> bool:
    """Whether the header says dense. Raises CorruptSketchError if the size contradicts that."""
    if sketch[_ENCODING_AT]:
        return False
    if len(sketch) != _DENSE_SIZE:
        raise CorruptSketchError
    return True


# --- one register ------------------------------------------------------------------------------------


def add(sketch: bytearray, element: bytes, sparse_max_bytes: int) -> bool:
    """Add an element, and return whether the sketch has changed. A corrupt one raises before it changes.

    The low 14 bits of the hash choose the register. The rank is 1 plus the trailing zeros of the rest.
    """
    hashed = murmur_hash_64a(element, _SEED)
    rest = hashed >> 14
    rank = 1
    while rank < _RANK_MAX and not rest & 1:
        rest >>= 1
        rank += 1
    return _raise(sketch, _HEADER_SIZE, 0, hashed & (_REGISTERS - 1), rank, sparse_max_bytes)


def _raise(sketch: bytearray, at: int, first: int, register: int, rank: int, max_bytes: int) -> bool:
    """Raise a register to at least this rank. A sketch becomes dense if it exceeds the sparse limits.

    The search in a sparse sketch starts with the run at byte `at`, which begins with register `first`.
    Returns whether the register has changed.
    """
    if not _is_dense(sketch):
        if rank <= _RANK_MAX_SPARSE:
            raised = _raise_sparse(sketch, at, first, register, rank, max_bytes)
            if raised != _NO_ROOM:
                return raised == 1
        ranks = bytearray(_REGISTERS)
        merge_into(ranks, sketch)
        set_ranks(sketch, ranks)
    at = _HEADER_SIZE + register * 6 // 8
    shift = register * 6 % 8  # above 2, the register reaches into the next byte
    pair = sketch[at] | (sketch[at + 1] << 8 if shift > 2 else 0)
    if pair >> shift & 63 >= rank:
        return False
    pair = pair & ~(63 << shift) | rank << shift
    sketch[at] = pair & 255
    if shift > 2:
        sketch[at + 1] = pair >> 8
    return True


def _raise_sparse(sketch: bytearray, at: int, first: int, register: int, rank: int, max_bytes: int) -> int:
    """Raise a register of a sparse sketch, by splitting its run in up to three. See `_raise` for `at`.

    Returns 1 if the register has changed, 0 if not, or `_NO_ROOM` if the sketch would exceed `max_bytes`.
    """
    data = sketch
    size = len(sketch)
    previous = at
    span = 0
    while at < size:
        if _size_of(data[at]) == 2:  # a CPU predicts this branch, and would have to wait for a sum
            span = _span_at(data, at, size)
            following = at + 2
        else:
            span = _SPANS[data[at]]
            following = at + 1
        if register < first + span:
            break
        first += span
        previous = at
        at = following
    else:
        raise CorruptSketchError
    old_rank = _RANKS[data[at]]
    old_size = min(_size_of(data[at]), size - at)
    if old_rank >= rank:
        return 0
    split = bytearray()
    _append_run(split, old_rank, register - first)
    _append_run(split, rank, 1)
    _append_run(split, old_rank, first + span - 1 - register)
    growth = len(split) - old_size
    if growth > 0 and size + growth > max_bytes:
        return _NO_ROOM
    sketch[at : at + old_size] = split
    _join(sketch, previous)
    return 1


def _join(sketch: bytearray, at: int) -> None:
    """Merge neighbors of equal rank among the five runs from `at`."""
    for _ in range(_RUNS_TO_JOIN):
        if at + 1 >= len(sketch):
            return
        run = sketch[at]
        following = sketch[at + 1]
        span = (run & 3) + (following & 3) + 2
        if run & _VAL and run >> 2 == following >> 2 and span <= _VAL_MAX:
            sketch[at] = run & ~3 | span - 1
            del sketch[at + 1]
        else:
            at += _size_of(run)


# --- runs --------------------------------------------------------------------------------------------


def _size_of(run: int) -> int:
    """The size of a run in bytes, given its first byte. Only an XZERO has two."""
    return 2 if run >> 6 == 1 else 1


def _span_at(data: bytearray, at: int, size: int) -> int:
    """How many registers a run stands for. An XZERO cut off by the end of the sketch lacks its low byte."""
    run = data[at]
    if _size_of(run) == 2:
        return ((run & 63) << 8 | (data[at + 1] if at + 1 < size else 0)) + 1
    return _SPANS[run]


def _append_run(runs: bytearray, rank: int, span: int) -> None:
    """Append `span` registers of one rank as a run in the shortest form, or nothing if `span` is 0."""
    if span > _ZERO_MAX:
        runs.append(_XZERO | span - 1 >> 8)
        runs.append(span - 1 & 255)
    elif span:
        runs.append(_VAL | rank - 1 << 2 | span - 1 if rank else span - 1)


def check_runs(sketch: bytearray) -> None:
    """Raise CorruptSketchError unless the sketch has all registers."""
    if _is_dense(sketch):
        return
    data = sketch
    size = len(sketch)
    at = _HEADER_SIZE
    registers = 0
    while at < size and registers <= _REGISTERS:
        registers += _span_at(data, at, size)
        at += _size_of(data[at])
    if registers != _REGISTERS:
        raise CorruptSketchError


def describe(sketch: bytearray) -> bytes:
    """The runs as text: `z:n` and `Z:n` for ZERO and XZERO, `v:rank,n` for VAL."""
    words = []
    at = _HEADER_SIZE
    while at < len(sketch):
        rank = _RANKS[sketch[at]]
        span = _span_at(sketch, at, len(sketch))
        size = _size_of(sketch[at])
        words.append(f"v:{rank},{span}" if rank else f"Z:{span}" if size == 2 else f"z:{span}")
        at += size
    return " ".join(words).encode()


# --- dense sketches ----------------------------------------------------------------------------------


def merged(sketch: bytearray, other: bytearray) -> bytearray:
    """Return the union of two dense sketches, with the header of the first. The registers stay packed.

    A word has eight of them above two more bytes, which the next word overwrites. The subtraction compares
    the lower five bits of each register, and that decides unless their top bits differ.
    """
    if not (_is_dense(sketch) and _is_dense(other)):
        raise ValueError("both sketches must be dense")
    union = sketch[:]
    data = sketch
    other_data = other
    out = union
    tops = _TOP_BITS_OF_6
    lows = tops - (tops >> 5)
    for at in range(_DENSE_SIZE - 8, _HEADER_SIZE - 8, -6):
        old = word_casts.load(data, at)
        new = word_casts.load(other_data, at)
        changed = old ^ new
        gain = (new | tops) - (old & lows)
        wins = (gain ^ (gain ^ new) & changed) & tops  # the top bit of each register where new >= old
        # Widen these bits to masks of whole registers, and take `new` there.
        word_casts.store(out, at, old ^ changed & (wins | wins - (wins >> 5)))
    return union


# --- all registers: `ranks` has a byte for each ------------------------------------------------------


def merge_into(ranks: bytearray, sketch: bytearray) -> None:
    """Raise each of the ranks to that of the sketch's register."""
    _require_all(ranks)
    data = sketch
    size = len(sketch)
    out = ranks
    if _is_dense(sketch):
        for group in range(_REGISTERS // 8):
            # Reading from two bytes earlier gives a whole word, which never passes the end.
            new = _spread(word_casts.load(data, _HEADER_SIZE - 2 + 6 * group) >> 16)
            word_casts.store(out, 8 * group, _greater(word_casts.load(out, 8 * group), new))
        return
    at = _HEADER_SIZE
    first = 0
    while at < size:
        rank = _RANKS[data[at]]
        span = _span_at(data, at, size)
        if first + span > _REGISTERS:
            raise CorruptSketchError
        if rank:
            for register in range(first, first + span):
                out[register] = max(out[register], rank)
        first += span
        at += _size_of(data[at])
    if first != _REGISTERS:
        raise CorruptSketchError


def raise_all(sketch: bytearray, ranks: bytearray, sparse_max_bytes: int) -> None:
    """Raise each register to at least its rank in `ranks`. Doing so one by one can keep a sketch sparse."""
    own = bytearray(_REGISTERS)
    merge_into(own, sketch)
    _require_all(ranks)
    data = ranks
    before = own
    at = _HEADER_SIZE
    first = 0
    for register in range(_REGISTERS):
        if data[register] <= before[register]:
            continue
        # Skip the runs that are done, but stay on one that no join can extend to this register.
        while not _is_dense(sketch) and (following := at + _size_of(sketch[at])) < len(sketch):
            end = first + _span_at(sketch, at, len(sketch))
            if end + max(_span_at(sketch, following, len(sketch)), _VAL_MAX) > register:
                break
            at = following
            first = end
        _raise(sketch, at, first, register, ranks[register], sparse_max_bytes)


def set_ranks(sketch: bytearray, ranks: bytearray) -> None:
    """Give a sketch dense registers with these ranks."""
    _require_all(ranks)
    packed = bytearray(_DENSE_SIZE - _HEADER_SIZE)
    data = ranks
    out = packed
    for group in range(_REGISTERS // 4):
        at = 3 * group  # four registers fill three bytes
        first = 4 * group
        bits = data[first] | data[first + 1] << 6 | data[first + 2] << 12 | data[first + 3] << 18
        if bits:
            out[at] = bits & 255
            out[at + 1] = bits >> 8 & 255
            out[at + 2] = bits >> 16 & 255
    sketch[_HEADER_SIZE:] = packed
    sketch[_ENCODING_AT] = 0


def _spread(word: int) -> int:
    """Give each of eight dense registers a byte. Each line halves the groups."""
    word = word & 0xFFFFFF | word >> 24 << 32
    word = word & _LOW_12_OF_32 | (word >> 12 & _LOW_12_OF_32) << 16
    return word & _LOW_6_OF_16 | (word >> 6 & _LOW_6_OF_16) << 8


def _greater(old: int, new: int) -> int:
    """The greater rank in each byte. A byte's top bit survives the subtraction unless `new` is less."""
    gain = (new | _TOP_BITS) - old
    tops = gain & _TOP_BITS
    return old + (gain & tops - (tops >> 7))


def _require_all(ranks: bytearray) -> None:
    if len(ranks) != _REGISTERS:
        raise ValueError("there must be one rank for each register")


# --- counting ----------------------------------------------------------------------------------------


def count(sketch: bytearray) -> int:
    """Estimate the cardinality of a sketch."""
    data = sketch
    size = len(sketch)
    if _is_dense(sketch):
        tallies = [0] * 256  # a histogram of 64 ranks for each of the four registers in three bytes
        for at in range(_HEADER_SIZE, _DENSE_SIZE, 3):
            bits = data[at] | data[at + 1] << 8 | data[at + 2] << 16
            tallies[bits & 63] += 1
            tallies[64 + (bits >> 6 & 63)] += 1
            tallies[128 + (bits >> 12 & 63)] += 1
            tallies[192 + (bits >> 18)] += 1
        return _from_tallies(tallies)
    histogram = [0] * 64
    at = _HEADER_SIZE
    registers = 0
    while at < size and registers <= _REGISTERS:
        run = data[at]
        if _size_of(run) == 2:
            span = _span_at(data, at, size)
            at += 2
        else:
            span = _SPANS[run]
            at += 1
        histogram[_RANKS[run]] += span
        registers += span
    if registers != _REGISTERS:
        raise CorruptSketchError
    return _from_histogram(histogram)


def estimate(ranks: bytearray) -> int:
    """Estimate the cardinality from the ranks. Most are 0 if they come from sparse sketches."""
    _require_all(ranks)
    data = ranks
    empty = 0
    tallies = [0] * 256
    for first in range(0, _REGISTERS, 8):
        if not word_casts.load(data, first):
            empty += 8
            continue
        for register in range(first, first + 8, 4):
            tallies[data[register] & 63] += 1
            tallies[64 + (data[register + 1] & 63)] += 1
            tallies[128 + (data[register + 2] & 63)] += 1
            tallies[192 + (data[register + 3] & 63)] += 1
    tallies[0] += empty
    return _from_tallies(tallies)


def _from_tallies(tallies: list[int]) -> int:
    """Add up four histograms of 64 ranks each, and estimate the cardinality from the sum.

    One histogram would be slower: most ranks are the same, and a CPU waits for each increment of a counter.
    """
    for rank in range(64):
        tallies[rank] += tallies[64 + rank] + tallies[128 + rank] + tallies[192 + rank]
    return _from_histogram(tallies)


def _from_histogram(histogram: list[int]) -> int:
    """Estimate the cardinality from the number of registers of each rank, with Ertl's improved estimator."""
    size = float(_REGISTERS)
    total = size * _tau((size - histogram[_RANK_MAX]) / size)
    for rank in range(_RANK_MAX - 1, 0, -1):
        total = (total + histogram[rank]) * 0.5
    total += size * _sigma(histogram[0] / size)
    if total == 0:  # only forged registers are all saturated
        return _INT64_MAX
    cardinality = _ALPHA * size * size / total + 0.5
    return int(cardinality) if cardinality < 2.0**63 else _INT64_MAX


def _sigma(share: float) -> float:
    """The correction term for empty registers."""
    if share == 1:
        return math.inf
    weight = 1.0
    total = share
    before = -1.0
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
    weight = 1.0
    total = 1 - share
    before = -1.0
    while total != before:
        share = math.sqrt(share)
        before = total
        weight *= 0.5
        total -= (1 - share) * (1 - share) * weight
    return total / 3
