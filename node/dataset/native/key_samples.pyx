"""Draws random keys from a table, and finds the coldest of them for eviction.

The keys are in the order of their slots. A sample of n divides them into n equal ranges, and draws one key
from each. So every key has the same chance, however the keys are spread, and one pass finds all slots.
"""

from cpython.mem cimport PyMem_Calloc, PyMem_Free
from libc.stdint cimport int64_t, uint64_t

from shoal.node.dataset.native.hash_index cimport (
    next_random, prefetch_memory, prefetch_random_cell, random_entry
)
from shoal.node.dataset.native.key_entry cimport Entry, coldness, entry_of, key_of
from shoal.node.dataset.native.key_table cimport Group
from shoal.node.dataset.native.slot_keys cimport Slot
from shoal.node.dataset.native.timer_heap cimport timer_at
from shoal.node.resp.native.buffer cimport to_bytes

cdef enum:
    AHEAD = 16  # this many cache misses overlap


cdef struct Draw:
    Slot* slot
    uint64_t random_state
    Entry* entry
    int64_t coldness


cdef list random_keys(KeyTable* table, rng, Py_ssize_t count, bint only_expiring):
    if count <= 0 or not _population(table, only_expiring):
        return []
    cdef Draw* draws = _draw(table, rng.getrandbits(64), count, only_expiring)
    try:
        return [to_bytes(key_of(draws[index].entry)) for index in range(count)]
    finally:
        PyMem_Free(draws)


cdef dict coldest_keys(KeyTable* table, keyspace, rng, Py_ssize_t size, Py_ssize_t count, bint only_expiring):
    """Return the `count` coldest keys of a sample of this size, with their coldness."""
    cdef int64_t steady_ms = keyspace.steady_ms
    cdef Py_ssize_t index
    count = min(count, size)
    lfu_settings = keyspace.lfu_settings
    if count <= 0 or not _population(table, only_expiring):
        return {}
    cdef Draw* draws = _draw(table, rng.getrandbits(64), size, only_expiring)
    try:
        for index in range(size):
            draws[index].coldness = coldness(draws[index].entry, steady_ms, lfu_settings)
        _move_coldest_to_front(draws, size, count)
        return {to_bytes(key_of(draws[index].entry)): draws[index].coldness for index in range(count)}
    finally:
        PyMem_Free(draws)


cdef inline Py_ssize_t _population(const KeyTable* table, bint only_expiring) noexcept:
    return table.expiry_count if only_expiring else table.size


cdef Draw* _draw(KeyTable* table, uint64_t random_state, Py_ssize_t count, bint only_expiring) except NULL:
    """The caller frees the result."""
    cdef Draw* draws = <Draw*>PyMem_Calloc(count, sizeof(Draw))
    cdef Py_ssize_t index
    cdef Draw* draw
    if draws is NULL:
        raise MemoryError
    _choose_slots(table, &random_state, draws, count, only_expiring)
    for index in range(count + AHEAD):
        if index < count and not only_expiring:
            prefetch_random_cell(&draws[index].slot.entries, draws[index].random_state)
        if index >= AHEAD:
            draw = draws + index - AHEAD
            draw.entry = _random_entry(draw.slot, draw.random_state, only_expiring)
            prefetch_memory(draw.entry)
    return draws


cdef inline Entry* _random_entry(Slot* slot, uint64_t random_state, bint only_expiring) noexcept:
    if only_expiring:
        return entry_of(timer_at(&slot.expiries, next_random(&random_state) % slot.expiries.size))
    return <Entry*>random_entry(&slot.entries, &random_state)


cdef void _choose_slots(
    KeyTable* table, uint64_t* random_state, Draw* draws, Py_ssize_t count, bint only_expiring
) noexcept:
    cdef const Py_ssize_t* sizes = &table.group_expiry_counts[0] if only_expiring else &table.group_sizes[0]
    cdef Py_ssize_t index, rank, population = _population(table, only_expiring)
    cdef Py_ssize_t before_group = 0, before_slot = 0  # the number of keys before each
    cdef int group = 0, place = 0
    cdef Slot* slot
    for index in range(count):
        rank = (index * population + next_random(random_state) % <uint64_t>population) // count
        while rank >= before_group + sizes[group]:
            before_slot = before_group = before_group + sizes[group]
            group += 1
            place = 0
        while rank >= before_slot + _size(table.groups[group], place, only_expiring):
            before_slot += _size(table.groups[group], place, only_expiring)
            place += 1
        slot = table.groups[group].slots[place]
        draws[index].slot = slot
        draws[index].random_state = next_random(random_state)
        prefetch_memory(<void*>&slot.expiries if only_expiring else <void*>&slot.entries.only)


cdef inline Py_ssize_t _size(const Group* group, int place, bint only_expiring) noexcept:
    return group.expiry_counts[place] if only_expiring else group.sizes[place]


cdef void _move_coldest_to_front(Draw* draws, Py_ssize_t size, Py_ssize_t count) noexcept:
    """Quickselect."""
    cdef Py_ssize_t low = 0, high = size - 1, left, right
    cdef int64_t pivot
    while low < high:
        left = low
        right = high
        pivot = draws[count - 1].coldness
        while left <= right:
            while draws[left].coldness > pivot:
                left += 1
            while draws[right].coldness < pivot:
                right -= 1
            if left <= right:
                draws[left], draws[right] = draws[right], draws[left]
                left += 1
                right -= 1
        if right < count - 1:
            low = left
        if left > count - 1:
            high = right
