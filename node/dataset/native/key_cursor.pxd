cimport cython
from libc.stdint cimport int64_t, uint64_t

from shoal.node.dataset.native.key_entry cimport Entry
from shoal.node.dataset.native.slot_keys cimport Slot, Visit
from shoal.node.dataset.native.string_batch cimport StringBatch, StringRecord
from shoal.node.resp.native.buffer cimport Buffer


cdef bint preserve(Slot* slot, Entry* entry, uint64_t key_hash) except -1
cdef bint can_preserve_in_batch(Slot* slot, Entry* entry, uint64_t key_hash) noexcept


@cython.final
cdef class KeyCursor:
    cdef readonly Py_ssize_t size, skipped
    cdef readonly StringBatch strings
    cdef readonly list early

    cdef Visit* visits
    cdef Py_ssize_t visit_count, current
    cdef Py_ssize_t max_skipped  # ends the step
    cdef uint64_t position  # the scan cursor in the current slot
    cdef Buffer queue  # pointers to the entries that were scanned but not copied yet

    # The keyspace, and its state at the last step
    cdef object keyspace, lfu_settings
    cdef int64_t steady_ms
    cdef bint saves_access_info

    cdef int reserve(self, Py_ssize_t slot_count) except -1
    cdef void add(self, Slot* slot) noexcept

    cdef int begin_step(self) except -1
    cdef Entry* peek(self) except? NULL
    cdef void pass_entry(self) noexcept
    cdef int describe(self, Entry* entry, StringRecord* record) except -1
