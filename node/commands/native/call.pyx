"""A compiled handler's access to the dataset. `call.pxd` explains the rule that handlers follow."""

cimport cython
from cpython.type cimport PyType_IsSubtype

from shoal.node.dataset.native cimport key_table
from shoal.node.dataset.native.key_cursor cimport can_preserve_in_batch
from shoal.node.dataset.native.key_entry cimport NO_EXPIRY, is_due, object_of, record_access, reference_of
from shoal.node.dataset.native.key_table cimport MAX_PREFETCHED, locate
from shoal.node.dataset.native.slots cimport slot_of
from shoal.node.resp.native.buffer cimport release, to_bytes

cdef object NO_KEYS = ()


@cython.final
cdef class NativeCall:
    """The running command. One object serves all clients."""

    def __cinit__(self):
        self.to_index = {}

    def __dealloc__(self):
        release(&self.reply)
        release(&self.propagated)

    cdef int begin(self, session) except -1:
        """Read the state that stays the same while only compiled handlers run on `session.db`."""
        keyspace, db = session.keyspace, session.db
        self.watchers = db.watchers
        self.observed, self.reports_misses = keyspace.observers.writes, keyspace.observers.misses
        self.now_ms, self.steady_ms = keyspace.now_ms, keyspace.steady_ms
        self.lfu_settings, self.held_values = keyspace.lfu_settings, keyspace.held_values
        self.is_propagating = keyspace.is_propagating
        self.ignores_expiry = keyspace.is_replaying
        self.hides_expired = not (self.ignores_expiry or keyspace.owns_expiry)
        self.session, self.keyspace, self.db = session, keyspace, db
        self.refresh()

    cdef int publish(self) except -1:
        """Bring the memory count and the indexes up to date, because Python is about to use the keys."""
        self.store.report_bytes()
        if self.to_index:
            keys, self.to_index = self.to_index, {}
            self.db.update_indexes(keys)

    cdef int refresh(self) except -1:
        """Read again what a Python handler may have changed, although it uses nothing but keys."""
        keyspace, db = self.keyspace, self.db
        self.store, self.indexed = <KeyStore?>db.store, db.indexes.filters
        self.max_table_bytes = <Py_ssize_t>keyspace.max_data_bytes - (
            <Py_ssize_t>keyspace.data_bytes - self.store.reported_bytes
        )

    cdef int end(self) except -1:
        """Add the counters to those of the keyspace, and drop the references to the client and the keys."""
        if self.changes:
            self.keyspace.changes += self.changes
        if self.hits:
            self.keyspace.hits += self.hits
        if self.misses:
            self.keyspace.misses += self.misses
        self.changes = self.hits = self.misses = 0
        self.publish()
        self.session = self.db = self.store = self.observed = None

    cdef bint is_over_limit(self) noexcept:
        return self.store.table.data_bytes > self.max_table_bytes

    cdef void prefetch(self, const Slice* keys, const int* slots, int count) noexcept:
        """Ask the CPU to load the keys of the next commands, so that their cache misses overlap."""
        key_table.prefetch(&self.store.table, keys, slots, count)

    # --- the container at the first key --------------------------------------------------------------

    cdef object find(self):
        """Return the container, or None if the key is missing. For any other type of result, decline."""
        return _container(self.place.entry) if self.look_up(1) else NotImplemented

    cdef object find_for_change(self):
        """Like `find`, but the result may be modified, and `add` or `remove` may follow."""
        if not self._may_change(1, None):
            return NotImplemented
        value = _container(self.place.entry)
        self.has_uncounted_change = True
        return NotImplemented if self.held_values and id(value) in self.held_values else value

    cdef int count_read(self) except -1:
        """After `find`, count a hit and an access, or a miss."""
        self.count_lookup()
        self.touch()

    cdef int touch(self) except -1:
        """After `find_for_change`, count an access if the key exists."""
        if self.place.entry is not NULL and not is_due(self.place.entry, self.now_ms):
            record_access(self.place.entry, self.steady_ms, self.lfu_settings)

    cdef int add(self, value) except -1:
        """Create the key, which is missing."""
        if self.indexed:
            self._note_for_indexes(type(value))
        self._record_write(key_table.write_value(&self.store.table, &self.place, value, NO_EXPIRY))

    cdef int remove(self) except -1:
        """Delete the key, which exists."""
        if self.place.entry is NULL:  # it was just added
            locate(&self.store.table, self.place.key, self.place.slot_number, &self.place)
        key_table.remove(&self.store.table, &self.place)
        self.place.entry = NULL

    cdef int recount(self) except -1:
        """Count the container's memory. The caller does this after each handler that is done."""
        if self.has_uncounted_change and self.place.entry is not NULL:
            key_table.recount(&self.store.table, &self.place, _container(self.place.entry).memory_bytes())

    cdef void count_growth(self, Py_ssize_t added) noexcept:
        """A faster `recount`, for a handler that knows what it has added."""
        key_table.recount(&self.store.table, &self.place, reference_of(self.place.entry).value_bytes + added)
        self.has_uncounted_change = False

    # --- any key -------------------------------------------------------------------------------------

    cdef bint look_up(self, int position) noexcept:
        """Set `place` to the key at a position of `argv`. If the result is False, decline."""
        cdef Slice key = self.argv[position]
        locate(&self.store.table, key, self.slot if position == 1 else slot_of(key), &self.place)
        if self.place.entry is NULL:
            return not self.reports_misses
        return self.ignores_expiry or not is_due(self.place.entry, self.now_ms)

    cdef bint look_up_for_change(self, int position) except -1:
        """Like `look_up`, but one change to the key may follow, which may store a string."""
        return self._may_change(position, bytes)

    cdef bint look_up_for_bookkeeping(self, int position) except -1:
        """Like `look_up`, but a change in place may follow that watchers and blocked clients ignore."""
        return self.look_up(position) and self._is_unobserved(self.keyspace.observers.bookkeeping, None)

    cdef bint _may_change(self, int position, type created) except -1:
        """`created` is the class of a value that may be stored, or None for any container."""
        cdef Place* place = &self.place
        if not self.look_up(position) and place.entry is not NULL:  # a write reports no miss
            return False
        if self.watchers:
            self.key_watchers = self.watchers.get(to_bytes(place.key))
            if self.key_watchers is not None and not self.has_one_key:
                return False
        return self._is_unobserved(self.observed, created)

    cdef bint _is_unobserved(self, tuple observed, type created) except -1:
        cdef Place* place = &self.place
        if observed:
            if place.entry is not NULL and _matches(observed, place.key, _class_of(place.entry)):
                return False
            if (place.entry is NULL or created is not None) and _matches(observed, place.key, created):
                return False
        if self.indexed and place.entry is not NULL:
            self._note_for_indexes(_class_of(place.entry))
        if place.entry is NULL or place.slot.visits is NULL:
            return True
        return can_preserve_in_batch(place.slot, place.entry, place.key_hash)

    cdef void count_lookup(self) noexcept:
        """Count a hit or a miss, but no access."""
        if self.place.entry is NULL:
            self.misses += 1
        else:
            self.hits += 1

    cdef void prefetch_keys(self, int step) noexcept:
        """Prefetch the keys that follow the first one in a command with several."""
        cdef Slice[MAX_PREFETCHED] keys
        cdef int[MAX_PREFETCHED] slots
        cdef int count = 0, position = 1 + step
        while position < self.argc:
            keys[count], slots[count] = self.argv[position], slot_of(self.argv[position])
            count += 1
            position += step
            if count == MAX_PREFETCHED or position >= self.argc:
                self.prefetch(keys, slots, count)
                count = 0

    cdef int store_string(self, Slice text, int64_t expiry_ms) except -1:
        """Create or overwrite the key, and count an access and a change."""
        if self.indexed:
            self._note_for_indexes(bytes)
        self._record_write(key_table.write_string(&self.store.table, &self.place, text, expiry_ms))
        self.changes += 1

    cdef int _note_for_indexes(self, type kind) except -1:
        if _matches(self.indexed, self.place.key, kind):
            self.to_index[to_bytes(self.place.key)] = None

    cdef int _record_write(self, Entry* entry) except -1:
        cdef bint is_new = self.place.entry is NULL
        self.place.entry = NULL  # it may have moved
        record_access(entry, self.steady_ms, None if is_new else self.lfu_settings)


cdef bint _matches(tuple filters, Slice key, type kind) except -1:
    """Whether any `KeyFilter` has this key, and values of this class. None stands for any class."""
    cdef Py_ssize_t length
    for each in filters:
        types, prefixes, lengths, exact_keys = <tuple>each
        if types is not None and kind is not None and not _is_among(kind, <tuple>types):
            continue
        for length in <tuple>lengths:
            if length <= key.size and to_bytes(Slice(key.data, length)) in <frozenset>prefixes:
                return True
        if exact_keys is not NO_KEYS and to_bytes(key) in exact_keys:
            return True
    return False


cdef inline bint _is_among(type kind, tuple types) except -1:
    for each in types:
        if PyType_IsSubtype(kind, <type>each):
            return True
    return False


cdef inline type _class_of(const Entry* entry):
    return type(<object>object_of(entry)) if entry.has_object else bytes


cdef inline object _container(const Entry* entry):
    if entry is NULL:
        return None
    return <object>object_of(entry) if entry.has_object else NotImplemented


@cython.final
cdef class Handler:
    """A compiled function, wrapped so that it can be a value in a module's `HANDLERS`."""


cdef Handler handler(HandlerFunction run):
    cdef Handler wrapped = Handler()
    wrapped.run = run
    return wrapped
