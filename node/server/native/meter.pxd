cimport cython
from libc.stdint cimport int64_t, uint64_t


cdef struct Usage:
    # Also a row of `SlotCounters`
    uint64_t nanoseconds, bytes_in, bytes_out, padding


@cython.final
cdef class Meter:
    cdef readonly object profile
    cdef bint is_on
    cdef Usage* rows  # NULL unless slots are counted

    cdef Py_buffer _cells
    cdef object _rates
    cdef list _samples
    cdef uint64_t _random
    cdef uint64_t _threshold  # the probability of a sample for the rates, in units of 2**-32
    cdef int64_t _profile_gap

    cdef int add_sample(self, db, list keys, Usage usage) except -1


cdef inline void charge(Meter meter, int slot, Usage usage) noexcept:
    if meter.rows is not NULL:
        meter.rows[slot].nanoseconds += usage.nanoseconds
        meter.rows[slot].bytes_in += usage.bytes_in
        meter.rows[slot].bytes_out += usage.bytes_out


cdef inline bint is_sample(Meter meter) noexcept:
    """Decide about the next command. If the result is True, call `add_sample`."""
    meter._random = meter._random * 6364136223846793005ULL + 1  # a linear congruential generator
    meter._profile_gap -= 1
    return meter._random >> 32 < meter._threshold or meter._profile_gap < 0


cdef inline Py_ssize_t header_bytes(Py_ssize_t length) noexcept:
    """The size of the RESP header of an array or a bulk string."""
    return 4 if length < 10 else 1 + header_bytes(length // 10)
