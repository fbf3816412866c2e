# The C types of `types/stream_group_loops.py`.

cimport cython
from libc.stdint cimport int64_t

from shoal.node.dataset.native.chunk_loops cimport SortedChunks


cdef class Consumer:
    cdef public object name, seen_ms, active_ms
    cdef public SortedChunks pending


cdef Consumer _NOBODY


cdef class PendingEntry:
    cdef public Consumer consumer
    cdef public int64_t delivered_ms, deliveries
    cdef public object order

    cpdef bint is_released(self) noexcept


cdef class Membership:
    cdef public Consumer consumer
    cdef public object owner


cdef class ConsumerLookup:
    cdef public SortedChunks _members
    cdef public object _token

    @cython.locals(member=Membership)
    cpdef object get(self, name, default=*)


cdef class Tally:
    cdef public Py_ssize_t memory_bytes


cdef class PendingLists:
    cdef public object last_id, entries_read, _serial
    cdef public SortedChunks pending, _by_delivery
    cdef public ConsumerLookup consumers
    cdef public bint is_read_by_delivery
    cdef public Py_ssize_t memory_bytes, released
    cdef public Tally tally

    cpdef _grow(self, Py_ssize_t added_bytes)

    @cython.locals(old=PendingEntry)
    cpdef PendingEntry deliver(self, entry_id, Consumer consumer, at_ms)

    @cython.locals(old=PendingEntry)
    cpdef PendingEntry release(self, entry_id)

    cdef PendingEntry _put(self, entry_id, PendingEntry old, PendingEntry new)

    @cython.locals(pending=PendingEntry)
    cpdef bint forget(self, entry_id) except -1

    @cython.locals(consumer=Consumer)
    cdef _take_from_consumer(self, entry_id, PendingEntry pending)
