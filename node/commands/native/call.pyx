"""A compiled handler's access to the dataset. `call.pxd` explains the rule that handlers follow."""

cimport cython

from shoal.node.dataset.native cimport key_table
from shoal.node.dataset.native.key_cursor cimport can_preserve_in_batch
from shoal.node.dataset.native.key_entry cimport NO_EXPIRY, is_due, object_of, record_access
from shoal.node.dataset.native.key_table cimport MAX_PREFETCHED, locate
from shoal.node.dataset.native.slots cimport slot_of
from shoal.node.resp.native.buffer cimport release, to_bytes

from shoal.node.dataset.expiry_mode import ExpiryMode

cdef object HIDE = ExpiryMode.HIDE, IGNORE = ExpiryMode.IGNORE


@cython.final
cdef class NativeCall:
    """The running command. One object serves all clients."""

    def __dealloc__(self):
        release(&self.reply)
        release(&self.propagated)

    cdef int begin(self, session) except -1:
        """Read the state that stays the same while only compiled handlers run on `session.db`."""
        keyspace, db = session.keyspace, session.db
        self.store, self.watchers, self.expiring_hashes = <KeyStore?>db.store, db.watchers, db.expiring_hashes
        self.now_ms, self.steady_ms = keyspace.now_ms, keyspace.steady_ms
        self.lfu_settings, self.held_values = keyspace.lfu_settings, keyspace.held_values
        self.is_propagating = keyspace.is_propagating
        mode = keyspace.expiry_mode
        self.hides_expired, self.ignores_expiry = mode is HIDE, mode is IGNORE
        self.session, self.keyspace, self.db = session, keyspace, db

    cdef int end(self) except -1:
        """Add the counters to those of the keyspace, and drop the references to the client and the keys."""
        if self.changes:
            self.keyspace.changes += self.changes
            self.store.report_opened_groups()
        if self.hits:
            self.keyspace.hits += self.hits
        if self.misses:
            self.keyspace.misses += self.misses
        self.changes = self.hits = self.misses = 0
        self.session = self.db = self.store = self.expiring_hashes = None

    cdef void prefetch(self, const Slice* keys, const int* slots, int count) noexcept:
        """Ask the CPU to load the keys of the next commands, so that their cache misses overlap."""
        key_table.prefetch(&self.store.table, keys, slots, count)

    # --- the container at the first key --------------------------------------------------------------

    cdef object find(self):
        """Return the container, or None if the key is missing. For any other type of result, decline."""
        return _container(self.place.entry) if self.look_up(1) else NotImplemented

    cdef object find_for_change(self):
        """Like `find`, but the result may be modified, and `add` or `remove` may follow."""
        if not self.look_up_for_change(1):
            return NotImplemented
        value = _container(self.place.entry)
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
        self._record_write(key_table.write_value(&self.store.table, &self.place, value, NO_EXPIRY))

    cdef int remove(self) except -1:
        """Delete the key, which exists."""
        if self.place.entry is NULL:  # it was just added
            locate(&self.store.table, self.place.key, self.place.slot_number, &self.place)
        key_table.remove(&self.store.table, &self.place)
        self.place.entry = NULL
        if self.expiring_hashes.count:
            self.expiring_hashes.discard(self.place.slot_number, to_bytes(self.place.key))

    # --- any key -------------------------------------------------------------------------------------

    cdef bint look_up(self, int position) noexcept:
        """Set `place` to the key at a position of `argv`. If the result is False, decline."""
        cdef Slice key = self.argv[position]
        locate(&self.store.table, key, self.slot if position == 1 else slot_of(key), &self.place)
        return self.place.entry is NULL or self.ignores_expiry or not is_due(self.place.entry, self.now_ms)

    cdef bint look_up_for_change(self, int position) except -1:
        """Like `look_up`, but one change to the key may follow."""
        cdef Place* place = &self.place
        if not self.look_up(position) or (self.watchers and to_bytes(place.key) in self.watchers):
            return False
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
        self._record_write(key_table.write_string(&self.store.table, &self.place, text, expiry_ms))
        self.changes += 1

    cdef int _record_write(self, Entry* entry) except -1:
        cdef bint is_new = self.place.entry is NULL
        self.place.entry = NULL  # it may have moved
        record_access(entry, self.steady_ms, None if is_new else self.lfu_settings)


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
