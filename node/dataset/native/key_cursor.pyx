"""A snapshot's position in a compiled store. `storage/key_cursor.py` documents the methods.

This version needs no set of changed keys. A cursor plans a visit to each slot, which raises the slot's
version. A new entry gets the version of its slot, and a preserved entry gets that of the visit. So a cursor
needs exactly the entries that are older than its visit and that it has not passed.

The store calls `preserve` before it changes or frees an entry. That keeps the pointers in `queue` valid.
"""

cimport cython
from cpython.mem cimport PyMem_Calloc, PyMem_Free
from cpython.ref cimport PyObject

from shoal.node.dataset.native cimport hash_index
from shoal.node.dataset.native.key_entry cimport (
    decayed_frequency, expiry_of, key_of, object_of, payload_of, value_of
)
from shoal.node.dataset.native.slot_keys cimport end_visit, plan_visit
from shoal.node.dataset.native.string_batch cimport UNKNOWN, StringRecord, record_with
from shoal.node.resp.native.buffer cimport Slice, append, release

cdef enum:
    KEYS_PER_SCAN = 256
    MAX_SKIPPED = 512  # per step

cdef uint64_t END_OF_SLOT = 1ULL << hash_index.CURSOR_BITS


@cython.final
@cython.no_gc_clear
cdef class KeyCursor:
    def __cinit__(self, keyspace):
        self.keyspace = keyspace
        self.strings = StringBatch()
        self.early = []
        self.begin_step()

    def __dealloc__(self):
        _close(self)
        PyMem_Free(self.visits)

    cdef int reserve(self, Py_ssize_t slot_count) except -1:
        """Call this once, before `add`."""
        self.visits = <Visit*>PyMem_Calloc(slot_count, sizeof(Visit))
        if self.visits is NULL:
            raise MemoryError

    cdef void add(self, Slot* slot) noexcept:
        plan_visit(&self.visits[self.visit_count], slot, <PyObject*>self)
        self.visit_count += 1
        self.size += slot.entries.size

    @property
    def is_done(self):
        return self.current == self.visit_count

    cdef int begin_step(self) except -1:
        self.steady_ms = self.keyspace.steady_ms
        self.lfu_settings = self.keyspace.lfu_settings
        self.saves_access_info = self.keyspace.saves_access_info
        self.max_skipped = self.skipped + MAX_SKIPPED

    cdef Entry* peek(self) except? NULL:
        """Return the next entry, or NULL if this step has no more. Call `pass_entry` once it is saved."""
        while self.current < self.visit_count:
            if self.queue.size:
                return _last_queued(self)[0]
            if self.position == END_OF_SLOT:
                _leave_slot(self)
            elif self.skipped >= self.max_skipped:
                break
            else:
                _scan(self)
        return NULL

    cdef void pass_entry(self) noexcept:
        self.queue.size -= sizeof(Entry*)

    cdef int describe(self, Entry* entry, StringRecord* record) except -1:
        """The record's value is valid only for a short string."""
        record[0] = StringRecord(key_of(entry), payload_of(entry), expiry_of(entry), UNKNOWN, UNKNOWN)
        if self.saves_access_info and self.lfu_settings is None:
            record.idle_seconds = max(self.steady_ms - entry.last_access_ms, 0) // 1000
        elif self.saves_access_info:
            record.frequency = decayed_frequency(entry, self.steady_ms, self.lfu_settings)

    def advance(self, Py_ssize_t budget):
        cdef Entry* entry
        self.begin_step()
        while self.strings.size < budget and not self.strings.is_full():
            entry = self.peek()
            if entry is NULL:
                break
            record = _copy(self, entry)
            self.pass_entry()
            if record is not None:
                return record
        return None

    def take_strings(self):
        strings = self.strings
        self.strings = StringBatch()
        return strings

    def close(self):
        _close(self)


cdef bint preserve(Slot* slot, Entry* entry, uint64_t key_hash) except -1:
    """Copy an entry for each cursor that needs it. Returns whether a snapshot must write its copies now."""
    cdef bint must_write = False
    cdef Visit* visit = slot.visits
    cdef KeyCursor cursor
    while visit is not NULL:
        cursor = <KeyCursor>visit.cursor
        if _is_needed(visit, entry, key_hash):
            record = _copy(cursor, entry)
            if record is not None:
                cursor.early.append(record)
            if _was_scanned(visit, key_hash):
                _find_queued(cursor, entry)[0] = _last_queued(cursor)[0]
                cursor.queue.size -= sizeof(Entry*)
            entry.version = visit.version
            must_write |= record is not None or cursor.strings.is_full()
        visit = visit.next
    return must_write


cdef bint can_preserve_in_batch(Slot* slot, Entry* entry, uint64_t key_hash) noexcept:
    """Whether `preserve` would at most add a short string to batches that have room for it."""
    cdef Visit* visit = slot.visits
    while visit is not NULL:
        if entry.has_object or (<KeyCursor>visit.cursor).strings.is_full():
            if _is_needed(visit, entry, key_hash):
                return False
        visit = visit.next
    return True


cdef bint _is_needed(Visit* visit, Entry* entry, uint64_t key_hash) noexcept:
    if entry.version >= visit.version:
        return False
    return not _was_scanned(visit, key_hash) or _find_queued(<KeyCursor>visit.cursor, entry) is not NULL


cdef bint _was_scanned(Visit* visit, uint64_t key_hash) noexcept:
    cdef KeyCursor cursor = <KeyCursor>visit.cursor
    return visit == &cursor.visits[cursor.current] and hash_index.cursor_of(key_hash) < cursor.position


cdef tuple _copy(KeyCursor cursor, Entry* entry):
    """Add a short string to the batch and return None, or return the record of any other value."""
    cdef StringRecord record
    cursor.describe(entry, &record)
    if entry.has_object:
        return record_with(&record, value_of(entry))
    cursor.strings.add(&record)
    return None


cdef int _scan(KeyCursor cursor) except -1:
    """Fill the empty queue from the current slot."""
    cdef Visit* visit = &cursor.visits[cursor.current]
    cdef uint64_t following
    try:
        following = hash_index.scan(
            &visit.slot.entries, key_of, cursor.position, KEYS_PER_SCAN, _enqueue, visit
        )
    except MemoryError:
        cursor.queue.size = 0
        raise
    cursor.position = following or END_OF_SLOT


cdef int _enqueue(void* entry, void* context) except -1:
    cdef Visit* visit = <Visit*>context
    if (<Entry*>entry).version < visit.version:
        hash_index.prefetch_memory(payload_of(<Entry*>entry).data + (<Entry*>entry).payload_size)
        if (<Entry*>entry).has_object:
            hash_index.prefetch_memory(object_of(<Entry*>entry))
        append(&(<KeyCursor>visit.cursor).queue, Slice(<char*>&entry, sizeof(entry)))
    else:
        (<KeyCursor>visit.cursor).skipped += 1


cdef inline Entry** _last_queued(KeyCursor cursor) noexcept:
    return <Entry**>(cursor.queue.data + cursor.queue.size) - 1


cdef Entry** _find_queued(KeyCursor cursor, Entry* entry) noexcept:
    cdef Entry** entries = <Entry**>cursor.queue.data
    cdef size_t index
    for index in range(cursor.queue.size // sizeof(Entry*)):
        if entries[index] == entry:
            return &entries[index]
    return NULL


cdef void _leave_slot(KeyCursor cursor) noexcept:
    cursor.current += 1
    cursor.position = 0
    end_visit(&cursor.visits[cursor.current - 1])


cdef void _close(KeyCursor cursor) noexcept:
    release(&cursor.queue)
    while cursor.current < cursor.visit_count:
        _leave_slot(cursor)
