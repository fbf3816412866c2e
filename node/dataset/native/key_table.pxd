# The entries of one database, by slot. `KeyStore` wraps it for Python, and compiled handlers use it directly.

from cpython.ref cimport PyObject
from libc.stdint cimport int64_t, uint32_t, uint64_t

from shoal.node.dataset.native.hash_index cimport Cell, entry_in, find_cell, hash_of
from shoal.node.dataset.native.key_entry cimport Entry, key_of
from shoal.node.dataset.native.slot_keys cimport Slot
from shoal.node.dataset.native.timer_heap cimport TimerHeap
from shoal.node.resp.native.buffer cimport Slice

cdef enum:
    SLOT_COUNT = 16384
    GROUP_SLOTS = 32
    GROUP_COUNT = 512
    MAX_PREFETCHED = 16


cdef struct Group:
    Slot* slots[GROUP_SLOTS]  # an empty slot is NULL
    # Copies of the slots' counts, so that sampling does not have to load the slots.
    uint32_t sizes[GROUP_SLOTS]
    uint32_t expiry_counts[GROUP_SLOTS]


cdef struct KeyTable:
    # All zeros is an empty table. Its owner calls `release`.
    Py_ssize_t size, expiry_count
    Py_ssize_t data_bytes  # of all slots and groups
    Py_ssize_t expiring_bytes  # of the keys with an expiry
    PyObject* large_values  # a list of those that have left their keys, or NULL; the owner takes it
    bint uses_c_heap  # for new entries; see `key_moves.pyx`
    TimerHeap schedule  # the slots that have expiries, by their earliest
    Group* groups[GROUP_COUNT]  # an empty group is NULL
    Py_ssize_t group_sizes[GROUP_COUNT]
    Py_ssize_t group_expiry_counts[GROUP_COUNT]
    uint32_t paused[GROUP_COUNT]  # a bit for each slot that is left out of the schedule


cdef struct Place:
    # The result of a lookup. It is valid until the table changes.
    Slice key
    uint64_t key_hash
    int slot_number
    Slot* slot
    Cell* cell
    Entry* entry  # NULL if the key is missing


cdef Entry* write_string(KeyTable* table, const Place* place, Slice text, int64_t expiry_ms) except NULL
cdef Entry* write_value(KeyTable* table, const Place* place, value, int64_t expiry_ms) except NULL
cdef int write_expiry(KeyTable* table, const Place* place, int64_t expiry_ms) except -1
cdef void recount(KeyTable* table, const Place* place, Py_ssize_t value_bytes) noexcept
cdef int remove(KeyTable* table, const Place* place) except -1
cdef void remove_slot(KeyTable* table, Slot* slot) noexcept
cdef list take_large_values(KeyTable* table)
cdef int pause_expiry(KeyTable* table, const uint32_t* paused) except -1
cdef Slot* next_slot(const KeyTable* table, int number) noexcept
cdef void release(KeyTable* table) noexcept
cdef void prefetch(const KeyTable* table, const Slice* keys, const int* slots, int count) noexcept
cdef int check(KeyTable* table) except -1


cdef inline Slot* slot_at(const KeyTable* table, unsigned int number) noexcept:
    cdef Group* group = table.groups[number // GROUP_SLOTS]
    return NULL if group is NULL else group.slots[number % GROUP_SLOTS]


cdef inline void count_bytes(KeyTable* table, Slot* slot, Py_ssize_t added) noexcept:
    table.data_bytes += added
    slot.data_bytes += added


cdef inline void count_entry(KeyTable* table, Slot* slot, const Entry* entry, Py_ssize_t added) noexcept:
    count_bytes(table, slot, added)
    table.expiring_bytes += entry.has_expiry * added


cdef inline Entry* locate(const KeyTable* table, Slice key, int slot_number, Place* place) noexcept:
    """Fill in a key's place, and return its entry or NULL."""
    place.key = key
    place.slot_number = slot_number
    place.slot = slot_at(table, slot_number)
    place.key_hash = hash_of(key)
    place.cell = NULL if place.slot is NULL else find_cell(&place.slot.entries, key_of, place.key_hash, key)
    place.entry = NULL if place.cell is NULL else <Entry*>entry_in(place.cell)
    return place.entry
