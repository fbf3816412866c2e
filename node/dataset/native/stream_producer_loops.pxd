# The C types of `types/stream_producer_loops.py`.

cimport cython
from libc.stdint cimport uint64_t

from shoal.node.dataset.native.chunk_loops cimport SortedChunks

cdef Py_ssize_t _EMPTY_BYTES, _PRODUCER_BYTES, _MESSAGE_BYTES
cdef uint64_t _MASK


cdef class Producer:
    cdef public object messages, owner


cdef class Producers:
    cdef public Py_ssize_t duration, max_size, tracked, memory_bytes
    cdef public object added, duplicates, _serial, _token
    cdef public SortedChunks by_name, _by_time

    @cython.locals(
        at=Py_ssize_t, high=uint64_t, low=uint64_t, high_sum=uint64_t, low_sum=uint64_t, high_xor=uint64_t,
        low_xor=uint64_t,
    )
    cpdef message_of(self, pairs)

    @cython.locals(producer=Producer)
    cpdef find(self, name, message, now_ms)

    cdef _unshared(self, name, Producer producer)
    cdef _forget_oldest(self, messages)
    cdef _expiry_of(self, entry_id)


cdef uint64_t _rotated(uint64_t half) noexcept
