from libc.stdint cimport uint64_t

from shoal.node.dataset.native.key_table cimport KeyTable
from shoal.node.dataset.native.slot_keys cimport Slot


cdef struct Position:
    int slot  # SLOT_COUNT at the end
    uint64_t cursor  # of a scan of that slot


cdef Py_ssize_t move_entries(KeyTable* table, Position* position, Py_ssize_t count) except -1
