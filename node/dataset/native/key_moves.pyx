"""Moves entries and their long strings to new memory, for active defragmentation.

The problem: Python's allocator keeps a megabyte as long as one small object in it is alive, and lends it only
to other small objects. So a few old keys can hold all the memory of many deleted ones.
The rule: while `activedefrag` is on, entries come from the C library. It joins neighboring holes, fills the
smallest first and can return single pages. So copying the entries gathers them, and the holes grow.
Old blocks are freed only after a whole batch, or else each copy would get the block of the one before.
"""

from cpython.mem cimport PyMem_RawMalloc
from cpython.ref cimport Py_INCREF, PyObject
from libc.string cimport memcpy

from shoal.node.dataset.native cimport hash_index, timer_heap
from shoal.node.dataset.native.key_entry cimport (
    Entry, Reference, allocated_bytes, counted_bytes, free_entry, key_of, payload_of, reference_of, timer_of
)
from shoal.node.dataset.native.key_table cimport SLOT_COUNT, count_entry, next_slot
from shoal.node.resp.native.buffer cimport Buffer, Slice, append, release, slice_of, to_bytes

cdef enum:
    # Longer strings span whole pages, which the C library can return wherever they are.
    MAX_MOVED_STRING_BYTES = 16 * 1024


cdef Py_ssize_t move_entries(KeyTable* table, Position* position, Py_ssize_t count) except -1:
    """Move about `count` entries from a position on, and advance it. Returns how many have moved."""
    cdef Buffer batch = Buffer(NULL, 0, 0)
    cdef Py_ssize_t moved = 0
    cdef Visited* visited
    cdef Visited each
    try:
        _collect(table, position, count, &batch)
        visited = <Visited*>batch.data
        count = batch.size // sizeof(Visited)
        while moved < count:
            _replace_by_copy(table, visited[moved].slot, visited[moved].entry)
            moved += 1
    finally:
        for each in (<Visited*>batch.data)[:moved]:
            free_entry(each.entry)
        release(&batch)
    return moved


cdef struct Visited:
    Slot* slot
    Entry* entry


cdef struct Scan:
    Slot* slot
    Buffer* batch


cdef int _collect(KeyTable* table, Position* position, Py_ssize_t count, Buffer* batch) except -1:
    """A slot that a snapshot still needs is skipped, because its cursor holds pointers to the entries."""
    cdef Scan scan = Scan(NULL, batch)
    cdef Py_ssize_t wanted
    while (wanted := count - batch.size // <Py_ssize_t>sizeof(Visited)) > 0:
        scan.slot = next_slot(table, position.slot)
        if scan.slot is NULL:
            position[0] = Position(SLOT_COUNT, 0)
            break
        if scan.slot.number != position.slot or scan.slot.visits is not NULL:
            position[0] = Position(scan.slot.number, 0)
        if scan.slot.visits is NULL:
            position.cursor = hash_index.scan(
                &scan.slot.entries, key_of, position.cursor, wanted, _add, &scan
            )
        position.slot += position.cursor == 0


cdef int _add(void* entry, void* scan) except -1:
    cdef Visited visited = Visited((<Scan*>scan).slot, <Entry*>entry)
    append((<Scan*>scan).batch, Slice(<char*>&visited, sizeof(visited)))


cdef int _replace_by_copy(KeyTable* table, Slot* slot, Entry* old) except -1:
    """The old entry keeps its reference to the value, and the caller frees it."""
    cdef Reference reference = reference_of(old)
    value = None if reference.value is NULL else <object>reference.value
    if type(value) is bytes and len(<bytes>value) <= MAX_MOVED_STRING_BYTES:
        value = to_bytes(slice_of(<bytes>value))
    cdef Entry* entry = <Entry*>PyMem_RawMalloc(allocated_bytes(old))
    if entry is NULL:
        raise MemoryError
    memcpy(entry, old, allocated_bytes(old))
    entry.is_in_c_heap = True
    if entry.has_object:
        Py_INCREF(value)
        reference.value = <PyObject*>value
        memcpy(<char*>payload_of(entry).data, &reference, sizeof(reference))
    cdef Slice key = key_of(entry)
    hash_index.replace(hash_index.find_cell(&slot.entries, key_of, hash_index.hash_of(key), key), entry)
    if entry.has_expiry:
        timer_heap.follow(&slot.expiries, timer_of(entry))
    count_entry(table, slot, entry, counted_bytes(entry) - counted_bytes(old))
