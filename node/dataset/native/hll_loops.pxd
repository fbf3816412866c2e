# The C types of `algorithms/hll_loops.py`.

cimport cython
from libc cimport math
from libc.stdint cimport int64_t, uint8_t, uint64_t

from shoal.node.dataset.native cimport word_casts

ctypedef const uint8_t* Input
ctypedef uint8_t* Output

cdef int _REGISTERS, _HEADER_SIZE, _DENSE_SIZE, _ENCODING_AT, _RANK_MAX, _RANK_MAX_SPARSE
cdef int _XZERO, _VAL, _ZERO_MAX, _VAL_MAX, _RUNS_TO_JOIN, _NO_ROOM
cdef uint64_t _SEED, _MULTIPLIER, _UINT64_MAX, _TOP_BITS, _TOP_BITS_OF_6, _LOW_6_OF_16, _LOW_12_OF_32
cdef int64_t _INT64_MAX
cdef double _ALPHA
cdef int[256] _RANKS, _SPANS


@cython.locals(data=Input, size=size_t, at=size_t, state=uint64_t, word=uint64_t, byte=uint64_t)
cpdef uint64_t murmur_hash_64a(bytes text, uint64_t seed) except? 0

cpdef bint is_sketch(bytearray sketch) except -1
cdef bint _is_dense(bytearray sketch) except -1


@cython.locals(hashed=uint64_t, rest=uint64_t, rank=int)
cpdef bint add(bytearray sketch, bytes element, int64_t sparse_max_bytes) except -1


@cython.locals(raised=int, shift=int, pair=int)
cdef bint _raise(
    bytearray sketch, Py_ssize_t at, int first, int register, int rank, int64_t max_bytes
) except -1


@cython.locals(
    data=Input, size=Py_ssize_t, previous=Py_ssize_t, span=int, old_rank=int, old_size=int, split=bytearray,
    growth=Py_ssize_t, following=Py_ssize_t,
)
cdef int _raise_sparse(
    bytearray sketch, Py_ssize_t at, int first, int register, int rank, int64_t max_bytes
) except -2


@cython.locals(_=int, run=int, following=int, span=int)
cdef void _join(bytearray sketch, Py_ssize_t at) except *

cdef int _size_of(int run) noexcept


@cython.locals(run=int)
cdef int _span_at(Input data, Py_ssize_t at, Py_ssize_t size) noexcept

cdef void _append_run(bytearray runs, int rank, int span) except *


@cython.locals(data=Input, size=Py_ssize_t, at=Py_ssize_t, registers=int)
cpdef void check_runs(bytearray sketch) except *


@cython.locals(
    union=bytearray, data=Input, other_data=Input, out=Output, at=Py_ssize_t, tops=uint64_t, lows=uint64_t,
    old=uint64_t, new=uint64_t, changed=uint64_t, gain=uint64_t, wins=uint64_t,
)
cpdef bytearray merged(bytearray sketch, bytearray other)


@cython.locals(
    data=Input, out=Output, size=Py_ssize_t, at=Py_ssize_t, group=Py_ssize_t, first=int, register=int,
    new=uint64_t, rank=int, span=int,
)
cpdef void merge_into(bytearray ranks, bytearray sketch) except *


@cython.locals(
    own=bytearray, data=Input, before=Input, register=int, at=Py_ssize_t, following=Py_ssize_t, first=int,
    end=int,
)
cpdef void raise_all(bytearray sketch, bytearray ranks, int64_t sparse_max_bytes) except *


@cython.locals(packed=bytearray, data=Input, out=Output, group=int, at=int, first=int, bits=int)
cpdef void set_ranks(bytearray sketch, bytearray ranks) except *

cdef uint64_t _spread(uint64_t word) noexcept


@cython.locals(gain=uint64_t, tops=uint64_t)
cdef uint64_t _greater(uint64_t old, uint64_t new) noexcept

cdef void _require_all(bytearray ranks) except *


@cython.locals(
    data=Input, size=Py_ssize_t, at=Py_ssize_t, histogram=cython.int[64], tallies=cython.int[256], bits=int,
    registers=int, span=int, run=int,
)
cpdef int64_t count(bytearray sketch) except -1


@cython.locals(data=Input, tallies=cython.int[256], first=Py_ssize_t, register=Py_ssize_t, empty=int)
cpdef int64_t estimate(bytearray ranks) except -1


@cython.locals(rank=int)
cdef int64_t _from_tallies(int* tallies) except -1


@cython.locals(size=double, total=double, rank=int, cardinality=double)
cdef int64_t _from_histogram(const int* histogram) except -1


@cython.locals(weight=double, total=double, before=double)
cdef double _sigma(double share) except -1


@cython.locals(weight=double, total=double, before=double)
cdef double _tau(double share) except -1
