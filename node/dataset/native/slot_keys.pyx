"""The lifetime of a slot's keys.

A slot belongs to its store. After a lazy flush, it belongs to a `DiscardedKeys`, which frees it in steps.
A snapshot that still needs the slot keeps it alive.
"""

cimport cython
from cpython.mem cimport PyMem_Calloc, PyMem_Free
from cpython.pyport cimport PY_SSIZE_T_MAX

from shoal.node.dataset.native cimport hash_index, timer_heap
from shoal.node.dataset.native.key_entry cimport Entry, free_entry, has_large_value, value_of

cdef enum:
    # An arena of Python's allocator has thousands of keys from all slots, so it empties only near the end of
    # a flush. Each key may then return a megabyte to the system, which takes 0.1 ms.
    LAST_SHARE = 512
    LAST_KEYS_PER_STEP = 8


cdef void disown(Slot* slot) noexcept:
    slot.has_owner = False
    _free_if_unused(slot)


cdef void plan_visit(Visit* visit, Slot* slot, PyObject* cursor) noexcept:
    slot.version += 1
    visit[0] = Visit(slot, NULL, cursor, slot.version)
    _link_to(slot, NULL)[0] = visit


cdef void end_visit(Visit* visit) noexcept:
    _link_to(visit.slot, visit)[0] = visit.next
    _free_if_unused(visit.slot)


cdef Visit** _link_to(Slot* slot, Visit* visit) noexcept:
    cdef Visit** link = &slot.visits
    while link[0] != visit:
        link = &link[0].next
    return link


cdef void _free_if_unused(Slot* slot) noexcept:
    cdef Walk walk = Walk(0, 0)
    if not slot.has_owner and slot.visits is NULL:
        _free_part(slot, &walk, PY_SSIZE_T_MAX, None)


cdef Py_ssize_t _free_part(Slot* slot, Walk* walk, Py_ssize_t limit, list large_values) noexcept:
    """Free the next entries and return their number. If it is below the limit, the slot is freed too.

    Large values are added to the list, unless it is None.
    """
    cdef Py_ssize_t freed
    cdef Entry* entry
    for freed in range(limit):
        entry = <Entry*>hash_index.next_entry(&slot.entries, walk)
        if entry is NULL:
            hash_index.release(&slot.entries)
            timer_heap.release(&slot.expiries)
            PyMem_Free(slot)
            walk[0] = Walk(0, 0)
            return freed
        if large_values is not None and has_large_value(entry):
            _keep(large_values, entry)
        free_entry(entry)
    return limit


cdef void _keep(list values, const Entry* entry) noexcept:
    try:
        values.append(value_of(entry))
    except MemoryError:
        pass  # it is freed at once, then


@cython.final
cdef class DiscardedKeys:
    """See `storage/discarded_keys.py`."""

    def __dealloc__(self):
        cdef Slot* slot
        for slot in self.slots[self.current:self.slot_count]:
            if slot.visits is NULL:
                _free_part(slot, &self.walk, PY_SSIZE_T_MAX, None)
            else:
                disown(slot)
        PyMem_Free(self.slots)

    cdef int reserve(self, Py_ssize_t slot_count) except -1:
        """Call this once, before `add`."""
        self.slots = <Slot**>PyMem_Calloc(slot_count, sizeof(Slot*))
        if self.slots is NULL:
            raise MemoryError

    cdef void add(self, Slot* slot) noexcept:
        self.slots[self.slot_count] = slot
        self.slot_count += 1
        self.size += slot.entries.size
        self.original_size = self.size

    def __len__(self):
        return self.size

    def free(self, Py_ssize_t limit):
        cdef Py_ssize_t freed = 0
        cdef list large_values = []
        limit = min(limit, max(self.size - self.original_size // LAST_SHARE, <Py_ssize_t>LAST_KEYS_PER_STEP))
        while freed < limit and self.current < self.slot_count and self.slots[self.current].visits is NULL:
            freed += _free_part(self.slots[self.current], &self.walk, limit - freed, large_values)
            if freed < limit:
                self.current += 1
        self.size -= freed
        self.values.add_flushed(large_values)
        return freed > 0
