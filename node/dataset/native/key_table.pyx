"""Adds, changes and removes the entries of one database.

Each change first preserves the entry for snapshots, then allocates all that it needs, and only then modifies
the table. So a MemoryError leaves the keys as they were.

Slots are allocated with their first key, and so are the groups of 32 slots that lead to them. The next key to
expire is found through two heaps: the table orders its slots, and each slot orders its keys.
"""

from cpython.mem cimport PyMem_Calloc, PyMem_Free, PyMem_Malloc, PyMem_RawMalloc
from cpython.ref cimport Py_XDECREF, Py_XINCREF, PyObject
from libc.stdint cimport UINT32_MAX
from libc.string cimport memcmp, memcpy, memmove, memset

from shoal.node.dataset.native cimport hash_index, timer_heap
from shoal.node.dataset.native.allocation cimport allocated, string_bytes
from shoal.node.dataset.native.key_cursor cimport preserve
from shoal.node.dataset.native.key_entry cimport (
    NEW_FREQUENCY,
    NO_EXPIRY,
    SHORT_BYTES,
    Reference,
    allocated_bytes,
    counted_bytes,
    entry_bytes,
    entry_of,
    free_block,
    free_entry,
    has_large_value,
    object_of,
    payload_of,
    timer_of,
)
from shoal.node.dataset.native.slot_keys cimport disown, scheduled_slot
from shoal.node.dataset.native.timer_heap cimport Timer
from shoal.node.resp.native.buffer cimport slice_of, to_bytes

from shoal.node.dataset.native.lists import ListValue
from shoal.node.dataset.native.sorted_sets import SortedSet
from shoal.node.dataset.native.table_values import ExpiringHash, HashValue, SetValue
from shoal.node.dataset.structures.invariants import ensure
from shoal.node.dataset.types.sizes import value_bytes as count_value

cdef Py_ssize_t SLOT_BYTES = allocated(sizeof(Slot)) + 16  # even one key has an index of several cells
cdef Py_ssize_t GROUP_BYTES = sizeof(Group)
cdef frozenset CONTAINERS = frozenset({HashValue, ListValue, SetValue, SortedSet})  # counted without Python
cdef type LISTED_CLASS = ExpiringHash
cdef Py_ssize_t LISTED_BYTES = 32


cdef Entry* write_string(KeyTable* table, const Place* place, Slice text, int64_t expiry_ms) except NULL:
    """Add or overwrite a key, and return its entry. The caller records the access."""
    if text.size < SHORT_BYTES:
        _keep_if_large(table, place.entry)
        return _write(table, place, text, False, expiry_ms)
    return write_value(table, place, to_bytes(text), expiry_ms)


cdef Entry* write_value(KeyTable* table, const Place* place, value, int64_t expiry_ms) except NULL:
    """Like `write_string`, for a value of any type."""
    cdef Reference reference = Reference(<PyObject*>value, 0)
    if place.entry is not NULL and object_of(place.entry) != reference.value:
        _keep_if_large(table, place.entry)
    if type(value) is bytes and len(<bytes>value) < SHORT_BYTES:
        return _write(table, place, slice_of(<bytes>value), False, expiry_ms)
    if type(value) is bytes:
        reference.value_bytes = string_bytes(reference.value)
    else:
        reference.value_bytes = value.memory_bytes() if type(value) in CONTAINERS else count_value(value)
        reference.value_bytes += _listed_bytes(reference.value, place.key.size)
    return _write(table, place, Slice(<char*>&reference, sizeof(reference)), True, expiry_ms)


cdef int write_expiry(KeyTable* table, const Place* place, int64_t expiry_ms) except -1:
    """Change the expiry of an existing key."""
    _write(table, place, payload_of(place.entry), place.entry.has_object, expiry_ms)


cdef void recount(KeyTable* table, const Place* place, Py_ssize_t value_bytes) noexcept:
    """Record the size of an existing key's object, which has changed in place."""
    cdef Reference reference = Reference(object_of(place.entry), value_bytes)
    reference.value_bytes += _listed_bytes(reference.value, place.entry.key_size)
    cdef Py_ssize_t before = counted_bytes(place.entry)
    memcpy(<char*>payload_of(place.entry).data, &reference, sizeof(reference))
    count_entry(table, place.slot, place.entry, counted_bytes(place.entry) - before)


cdef inline Py_ssize_t _listed_bytes(PyObject* value, Py_ssize_t key_size) noexcept:
    """What a key takes in `ExpiringHashes`, which has a copy of it."""
    return LISTED_BYTES + key_size if type(<object>value) is LISTED_CLASS else 0


cdef int remove(KeyTable* table, const Place* place) except -1:
    """Delete an existing key."""
    _keep_if_large(table, place.entry)
    if place.slot.visits is not NULL:
        preserve(place.slot, place.entry, place.key_hash)
    _stop_timer(table, place.slot, place.entry)
    hash_index.remove(&place.slot.entries, place.key_hash, place.cell)
    _count_keys(table, place.slot, -1)
    count_entry(table, place.slot, place.entry, -counted_bytes(place.entry))
    _close_if_empty(table, place.slot)
    free_entry(place.entry)


cdef void remove_slot(KeyTable* table, Slot* slot) noexcept:
    """Delete all keys of a slot. A snapshot that still needs them keeps them, as after a flush."""
    if slot.is_scheduled:
        timer_heap.remove(&table.schedule, &slot.earliest, _slot_precedes)
    table.expiring_bytes -= _expiring_bytes(slot)
    _count_expiries(table, slot, -<Py_ssize_t>slot.expiries.size)
    _count_keys(table, slot, -slot.entries.size)
    _close(table, slot)


cdef inline int _keep_if_large(KeyTable* table, const Entry* entry) except -1:
    if not has_large_value(entry):
        return 0
    if table.large_values is NULL:
        values = []
        table.large_values = <PyObject*>values
        Py_XINCREF(table.large_values)
    (<list>table.large_values).append(<object>object_of(entry))


cdef list take_large_values(KeyTable* table):
    """Return the values that were overwritten or deleted and take long to free. There must be some."""
    cdef list values = <list>table.large_values
    Py_XDECREF(table.large_values)
    table.large_values = NULL
    return values


cdef Entry* _write(
    KeyTable* table, const Place* place, Slice payload, bint has_object, int64_t expiry_ms
) except NULL:
    cdef Entry* entry = place.entry
    cdef PyObject* old_object = NULL if entry is NULL else object_of(entry)
    cdef Py_ssize_t old_bytes = counted_bytes(entry)
    cdef bint has_expiry = expiry_ms != NO_EXPIRY
    cdef size_t size = entry_bytes(place.key.size, payload.size, has_expiry)
    if entry is not NULL and place.slot.visits is not NULL:
        preserve(place.slot, entry, place.key_hash)
    if entry is NULL or entry.has_expiry != has_expiry or allocated_bytes(entry) != size:
        entry = _new_entry(table, place, size, expiry_ms)
    elif has_expiry and timer_of(entry).at_ms != expiry_ms:
        timer_of(entry).at_ms = expiry_ms
        timer_heap.update(&place.slot.expiries, timer_of(entry), _key_precedes)
        _reschedule(table, place.slot)
    entry.payload_size = payload.size
    entry.has_object = has_object
    memmove(<char*>payload_of(entry).data, payload.data, payload.size)
    count_entry(table, slot_at(table, place.slot_number), entry, counted_bytes(entry) - old_bytes)
    if place.entry is not NULL and entry != place.entry:
        table.expiring_bytes += (has_expiry - place.entry.has_expiry) * old_bytes
        free_block(place.entry, place.entry.is_in_c_heap)  # only now, because it may hold the payload
    Py_XINCREF(object_of(entry))
    Py_XDECREF(old_object)
    return entry


cdef Entry* _new_entry(KeyTable* table, const Place* place, size_t size, int64_t expiry_ms) except NULL:
    """Put an entry without a payload into the table. It replaces the key's old entry, if there is one."""
    cdef Slot* slot = _open_slot(table, place.slot_number) if place.slot is NULL else place.slot
    cdef Entry* entry = NULL
    if place.key.size <= UINT32_MAX:
        entry = <Entry*>(PyMem_RawMalloc(size) if table.uses_c_heap else PyMem_Malloc(size))
    try:
        if entry is NULL:
            raise MemoryError
        if expiry_ms != NO_EXPIRY:
            timer_heap.reserve(&slot.expiries)
            timer_heap.reserve(&table.schedule)
        if place.entry is NULL:
            hash_index.insert(&slot.entries, key_of, place.key_hash, entry)
    except MemoryError:
        free_block(entry, table.uses_c_heap)
        _close_if_empty(table, slot)
        raise
    if place.entry is NULL:
        memset(entry, 0, sizeof(Entry))
        entry.key_size = place.key.size
        entry.frequency = NEW_FREQUENCY
        entry.version = slot.version
        _count_keys(table, slot, 1)
    else:
        entry[0] = place.entry[0]
        hash_index.replace(place.cell, entry)
    entry.has_expiry = expiry_ms != NO_EXPIRY
    entry.is_in_c_heap = table.uses_c_heap
    memcpy(<char*>key_of(entry).data, place.key.data, place.key.size)
    _start_timer(table, slot, entry, expiry_ms)
    if place.entry is not NULL:
        _stop_timer(table, slot, place.entry)
    return entry


# --- expiry ------------------------------------------------------------------------------------------


cdef int pause_expiry(KeyTable* table, const uint32_t* paused) except -1:
    """Replace `table.paused`."""
    cdef int group
    cdef Slot* slot
    for group in range(GROUP_COUNT):
        if table.paused[group] == paused[group]:
            continue
        table.paused[group] = paused[group]
        if table.groups[group] is not NULL:
            for slot in table.groups[group].slots:
                if slot is not NULL:
                    timer_heap.reserve(&table.schedule)
                    _reschedule(table, slot)


cdef Py_ssize_t _expiring_bytes(const Slot* slot) noexcept:
    cdef Py_ssize_t position, total = 0
    for position in range(slot.expiries.size):
        total += counted_bytes(entry_of(timer_heap.timer_at(&slot.expiries, position)))
    return total


cdef inline bint _belongs_in_schedule(const KeyTable* table, const Slot* slot) noexcept:
    cdef bint is_paused = table.paused[slot.number // GROUP_SLOTS] >> (slot.number % GROUP_SLOTS) & 1
    return slot.expiries.size > 0 and not is_paused


cdef void _start_timer(KeyTable* table, Slot* slot, Entry* entry, int64_t expiry_ms) noexcept:
    if entry.has_expiry:
        timer_of(entry).at_ms = expiry_ms
        timer_heap.push(&slot.expiries, timer_of(entry), _key_precedes)
        _count_expiries(table, slot, 1)
        _reschedule(table, slot)


cdef void _stop_timer(KeyTable* table, Slot* slot, Entry* entry) noexcept:
    if entry.has_expiry:
        timer_heap.remove(&slot.expiries, timer_of(entry), _key_precedes)
        _count_expiries(table, slot, -1)
        _reschedule(table, slot)


cdef void _reschedule(KeyTable* table, Slot* slot) noexcept:
    """Order a slot by its earliest expiry. The schedule must have room for it."""
    if not _belongs_in_schedule(table, slot):
        if slot.is_scheduled:
            timer_heap.remove(&table.schedule, &slot.earliest, _slot_precedes)
            slot.is_scheduled = False
    elif not slot.is_scheduled:
        if table.schedule.size < table.schedule.capacity:  # always, unless `pause_expiry` ran out of memory
            slot.earliest.at_ms = slot.expiries.first_page.at_ms
            slot.is_scheduled = True
            timer_heap.push(&table.schedule, &slot.earliest, _slot_precedes)
    elif slot.earliest.at_ms != slot.expiries.first_page.at_ms:
        slot.earliest.at_ms = slot.expiries.first_page.at_ms
        timer_heap.update(&table.schedule, &slot.earliest, _slot_precedes)


cdef bint _key_precedes(const Timer* first, const Timer* second) noexcept:
    cdef Slice one = key_of(entry_of(first)), other = key_of(entry_of(second))
    cdef int order = memcmp(one.data, other.data, min(one.size, other.size))
    return order < 0 if order else one.size < other.size


cdef bint _slot_precedes(const Timer* first, const Timer* second) noexcept:
    return scheduled_slot(first).number < scheduled_slot(second).number


# --- slots -------------------------------------------------------------------------------------------


cdef Slot* next_slot(const KeyTable* table, int number) noexcept:
    """Return the first slot with keys from this number on, or NULL."""
    cdef unsigned int index = <unsigned int>number // GROUP_SLOTS, at = <unsigned int>number % GROUP_SLOTS
    cdef Group* group
    while table.size and index < GROUP_COUNT:
        group = table.groups[index]
        while group is not NULL and at < GROUP_SLOTS:
            if group.slots[at] is not NULL:
                return group.slots[at]
            at += 1
        index += 1
        at = 0
    return NULL


cdef void release(KeyTable* table) noexcept:
    """Empty the table without reading its slots. The caller becomes their owner."""
    cdef Group* group
    for group in table.groups:
        PyMem_Free(group)
    timer_heap.release(&table.schedule)
    Py_XDECREF(table.large_values)
    memset(table, 0, sizeof(KeyTable))


cdef Slot* _open_slot(KeyTable* table, int number) except NULL:
    cdef int group = number // GROUP_SLOTS
    cdef Slot* slot = <Slot*>PyMem_Calloc(1, sizeof(Slot))
    if slot is not NULL and table.groups[group] is NULL:
        table.groups[group] = <Group*>PyMem_Calloc(1, sizeof(Group))
        table.data_bytes += 0 if table.groups[group] is NULL else GROUP_BYTES
    if slot is NULL or table.groups[group] is NULL:
        PyMem_Free(slot)
        raise MemoryError
    slot.number = number
    slot.has_owner = True
    table.groups[group].slots[number % GROUP_SLOTS] = slot
    count_bytes(table, slot, SLOT_BYTES)
    return slot


cdef void _close_if_empty(KeyTable* table, Slot* slot) noexcept:
    if not slot.entries.size:
        _close(table, slot)


cdef void _close(KeyTable* table, Slot* slot) noexcept:
    cdef int group = slot.number // GROUP_SLOTS
    table.groups[group].slots[slot.number % GROUP_SLOTS] = NULL
    table.data_bytes -= slot.data_bytes
    if not table.group_sizes[group]:
        table.data_bytes -= GROUP_BYTES
        PyMem_Free(table.groups[group])
        table.groups[group] = NULL
    disown(slot)


cdef inline void _count_keys(KeyTable* table, const Slot* slot, Py_ssize_t added) noexcept:
    table.size += added
    table.group_sizes[slot.number // GROUP_SLOTS] += added
    table.groups[slot.number // GROUP_SLOTS].sizes[slot.number % GROUP_SLOTS] += added


cdef inline void _count_expiries(KeyTable* table, const Slot* slot, Py_ssize_t added) noexcept:
    table.expiry_count += added
    table.group_expiry_counts[slot.number // GROUP_SLOTS] += added
    table.groups[slot.number // GROUP_SLOTS].expiry_counts[slot.number % GROUP_SLOTS] += added


# --- reading -----------------------------------------------------------------------------------------


cdef void prefetch(const KeyTable* table, const Slice* keys, const int* slots, int count) noexcept:
    """Load what the lookups of some keys will read. Each pass follows one pointer for all of the keys."""
    cdef (Slot*)[MAX_PREFETCHED] found
    cdef uint64_t[MAX_PREFETCHED] hashes
    cdef int index, size = 0
    for index in range(min(count, MAX_PREFETCHED)):
        found[size] = slot_at(table, slots[index])
        if found[size] is not NULL:
            hash_index.prefetch_memory(&found[size].entries)
            hash_index.prefetch_memory(&found[size].visits)
            hashes[size] = hash_of(keys[index])
            size += 1
    for index in range(size):
        hash_index.prefetch_cell(&found[index].entries, hashes[index])
    for index in range(size):
        hash_index.prefetch_entry(&found[index].entries, hashes[index])


cdef int check(KeyTable* table) except -1:
    """Raise InvariantError if an invariant is broken."""
    cdef Py_ssize_t[GROUP_COUNT] sizes, expiry_counts
    cdef Py_ssize_t size = 0, expiry_count = 0, scheduled = 0, data_bytes = 0, expiring_bytes = 0
    cdef Slot* slot = next_slot(table, 0)
    memset(sizes, 0, sizeof(sizes))
    memset(expiry_counts, 0, sizeof(expiry_counts))
    while slot is not NULL:
        _check_slot(table, slot)
        data_bytes += slot.data_bytes + (0 if sizes[slot.number // GROUP_SLOTS] else GROUP_BYTES)
        sizes[slot.number // GROUP_SLOTS] += slot.entries.size
        expiry_counts[slot.number // GROUP_SLOTS] += slot.expiries.size
        size += slot.entries.size
        expiry_count += slot.expiries.size
        expiring_bytes += _expiring_bytes(slot)
        scheduled += slot.is_scheduled
        slot = next_slot(table, slot.number + 1)
    ensure(size == table.size and not memcmp(sizes, table.group_sizes, sizeof(sizes)), "the keys are counted")
    ensure(expiry_count == table.expiry_count, "the keys with an expiry are counted")
    ensure(not memcmp(expiry_counts, table.group_expiry_counts, sizeof(sizes)), "and so are each group's")
    ensure(data_bytes == table.data_bytes, "the bytes of all slots are counted")
    ensure(expiring_bytes == table.expiring_bytes, "and so are those of the keys with an expiry")
    ensure(scheduled == table.schedule.size, "the schedule holds the scheduled slots")
    timer_heap.check(&table.schedule, _slot_precedes)


cdef int _check_slot(KeyTable* table, Slot* slot) except -1:
    cdef hash_index.Walk walk = hash_index.Walk(0, 0)
    cdef Py_ssize_t expiry_count = 0, data_bytes = SLOT_BYTES
    cdef Entry* entry
    ensure(slot.entries.size > 0, "an empty slot is freed")
    cdef Group* group = table.groups[slot.number // GROUP_SLOTS]
    ensure(group.sizes[slot.number % GROUP_SLOTS] == slot.entries.size, "a group knows the size of each slot")
    ensure(group.expiry_counts[slot.number % GROUP_SLOTS] == slot.expiries.size, "and its expiries")
    hash_index.check(&slot.entries, key_of)
    timer_heap.check(&slot.expiries, _key_precedes)
    for _ in range(slot.entries.size):
        entry = <Entry*>hash_index.next_entry(&slot.entries, &walk)
        expiry_count += entry.has_expiry
        data_bytes += counted_bytes(entry)
    ensure(data_bytes == slot.data_bytes, "the bytes of a slot's keys are counted")
    ensure(expiry_count == slot.expiries.size, "each expiry is in the heap of its slot")
    ensure(slot.is_scheduled == _belongs_in_schedule(table, slot), "the slots with expiries are scheduled")
    if slot.is_scheduled:
        ensure(slot.earliest.at_ms == slot.expiries.first_page.at_ms, "a slot knows its earliest expiry")
