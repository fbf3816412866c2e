cimport cython
from cpython.ref cimport PyObject
from libc.stdint cimport uint32_t

from shoal.node.dataset.native.hash_index cimport HashIndex, Walk
from shoal.node.dataset.native.timer_heap cimport Timer, TimerHeap


cdef struct Slot:
    # The keys of one hash slot. It is freed when it has neither an owner nor a visit.
    Timer earliest  # of `expiries`. It is the first member, so that its address is the slot's.
    uint32_t version  # the number of visits that were ever planned
    HashIndex entries
    Visit* visits  # a list, with the oldest first
    TimerHeap expiries
    Py_ssize_t data_bytes  # this struct and the `counted_bytes` of its entries
    int number
    bint has_owner  # a `KeyStore` or `DiscardedKeys`
    bint is_scheduled  # whether `earliest` is in its store's heap


cdef struct Visit:
    # A cursor has not finished this slot yet.
    Slot* slot
    Visit* next
    PyObject* cursor  # borrowed: the cursor owns the visit
    uint32_t version


cdef void disown(Slot* slot) noexcept
cdef void plan_visit(Visit* visit, Slot* slot, PyObject* cursor) noexcept
cdef void end_visit(Visit* visit) noexcept


@cython.final
cdef class DiscardedKeys:
    cdef Slot** slots
    cdef Py_ssize_t slot_count, current, size, original_size
    cdef object values  # the `DiscardedValues` that takes the large ones
    cdef Walk walk  # the entries of the current slot up to here are freed

    cdef int reserve(self, Py_ssize_t slot_count) except -1
    cdef void add(self, Slot* slot) noexcept


cdef inline Slot* scheduled_slot(const void* earliest) noexcept:
    return <Slot*>earliest
