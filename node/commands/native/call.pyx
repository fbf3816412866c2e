"""A compiled handler's access to the dataset. `call.pxd` explains the rule that handlers follow."""

cimport cython

from shoal.node.dataset.native cimport key_table
from shoal.node.dataset.native.key_access cimport KeyAccess
from shoal.node.dataset.native.key_cursor cimport can_preserve_in_batch
from shoal.node.dataset.native.key_entry cimport NO_EXPIRY, is_due, object_of, record_access, reference_of
from shoal.node.dataset.native.key_filters cimport KeyFilter
from shoal.node.dataset.native.key_table cimport MAX_PREFETCHED, locate
from shoal.node.dataset.native.keyspace_state cimport KeyspaceState
from shoal.node.dataset.native.slots cimport slot_of
from shoal.node.resp.native.buffer cimport append, literal, release, to_bytes
from shoal.node.resp.native.writer cimport write_header

from shoal.node.commands.call import KeyWait
from shoal.node.dataset.observers import Change
from shoal.node.resp.replies import NULL_ARRAY

cdef object WRITTEN = Change.WRITTEN, BOOKKEEPING = Change.BOOKKEEPING, CREATED = Change.CREATED


@cython.final
cdef class NativeCall:
    """The running command. One object serves all clients."""

    def __cinit__(self):
        self.attached = []
        self.records = []
        self.to_index = {}

    def __dealloc__(self):
        release(&self.reply)
        release(&self.propagated)

    cdef int begin(self, session) except -1:
        """Read the state that stays the same while only compiled handlers run on `session.db`."""
        cdef KeyAccess db = session.db
        cdef KeyspaceState keyspace = db.keyspace
        self.watchers = db.watchers
        observers = keyspace.observers
        self.observed = observers.writes
        self.observed_bookkeeping = observers.bookkeeping
        self.reports_misses = observers.misses
        self.now_ms = keyspace.now_ms
        self.steady_ms = keyspace.steady_ms
        self.lfu_settings = keyspace.lfu_settings
        self.held_values = keyspace.held_values
        self.is_propagating = keyspace.is_propagating
        self.ignores_expiry = keyspace.is_replaying
        self.hides_expired = not (self.ignores_expiry or keyspace.owns_expiry)
        self.session = session
        self.keyspace = keyspace
        self.db = db
        self.refresh()

    cdef int publish(self) except -1:
        """Bring the memory count and the indexes up to date, because Python is about to use the keys."""
        self.store.report_bytes()
        if self.to_index:
            keys = self.to_index
            self.to_index = {}
            self.db.update_indexes(keys)

    cdef int report(self) except -1:
        """Deliver the records of a command that is done. See `Database.report`."""
        records = self.records
        self.records = []
        for record in records:
            key, change, event = <tuple>record
            if change is WRITTEN:
                for watcher in self.watchers.get(key, ()):
                    watcher.watched_key_changed()
            if self.observed_bookkeeping if change is BOOKKEEPING else self.observed:
                (<KeyspaceState>self.keyspace).observers.report(self.db, key, change, event)

    cdef int refresh(self) except -1:
        """Read again what a Python handler may have changed, although it uses nothing but keys."""
        cdef KeyAccess db = <KeyAccess>self.db
        self.store = <KeyStore?>db.store
        self.indexed = db.indexes.filters
        cdef int64_t other_bytes = db.keyspace.data_bytes - self.store.reported_bytes
        self.max_table_bytes = db.keyspace.max_data_bytes - other_bytes

    cdef int end(self) except -1:
        """Add the counters to those of the keyspace, and drop the references to the client and the keys."""
        cdef KeyspaceState keyspace = <KeyspaceState>self.keyspace
        keyspace.changes += self.changes
        keyspace.hits += self.hits
        keyspace.misses += self.misses
        self.changes = self.hits = self.misses = 0
        self.publish()
        self.session = self.db = self.store = self.observed = self.observed_bookkeeping = None

    cdef bint is_over_limit(self) noexcept:
        return self.store.table.data_bytes > self.max_table_bytes

    cdef void prefetch(self, const Slice* keys, const int* slots, int count) noexcept:
        """Ask the CPU to load the keys of the next commands, so that their cache misses overlap."""
        key_table.prefetch(&self.store.table, keys, slots, count)

    cdef Outcome wait_for_keys(self, int first, int count, type kind, int64_t timeout_ms) except FAILED:
        """Block the client on keys of `argv`, without a reply. The handler runs again once one is ready."""
        cdef int position
        if not self.can_wait:
            return DECLINED
        self.wait = wait = KeyWait.__new__(KeyWait)  # its `__init__` is Python code
        wait.keys = tuple([to_bytes(self.argv[position]) for position in range(first, first + count)])
        wait.kind = kind
        wait.timeout_ms = timeout_ms
        wait.needs_keys = False
        wait.timeout_reply = wait.no_wait_reply = NULL_ARRAY
        wait.serve = wait.destination = wait.gone = wait.retry_at = None
        return DONE

    cdef bint attach(self, bytes text) except -1:
        """Add a long string to the reply without a copy. If the result is False, copy it or decline."""
        if len(text) <= MAX_COPIED_BYTES or not self.may_attach:
            return False
        write_header(&self.reply, c'$', len(text))
        self.attached.append((self.reply.size, text))
        append(&self.reply, literal(b"\r\n"))
        return True

    cdef int discard_reply(self, Py_ssize_t position) except -1:
        """Remove what a handler has replied, which began at this position."""
        self.reply.size = position
        if self.attached:
            del self.attached[:]

    # --- lookups -------------------------------------------------------------------------------------

    cdef object find(self):
        """Return the container at the first key, or None if it is missing. For any other result, decline."""
        return self.find_at(1)

    cdef object find_at(self, int position):
        return _container(self.place.entry) if self.look_up(position) else NotImplemented

    cdef object find_for_change(self):
        """Like `find`, but the result may be modified, and `add` or `remove` may follow."""
        return self.find_for_change_at(1)

    cdef object find_for_change_at(self, int position):
        if not self.look_up_for_change(position):
            return NotImplemented
        value = _container(self.place.entry)
        self.has_uncounted_change = True
        return NotImplemented if self.held_values and id(value) in self.held_values else value

    cdef bint look_up(self, int position) noexcept:
        """Set `place` to the key at a position of `argv`. If the result is False, decline."""
        cdef Slice key = self.argv[position]
        locate(&self.store.table, key, self.slot if position == 1 else slot_of(key), &self.place)
        if self.place.entry is NULL:
            return not self.reports_misses
        return self.ignores_expiry or not is_due(self.place.entry, self.now_ms)

    cdef bint look_up_for_change(self, int position) except -1:
        """Like `look_up`, but one change to the key may follow."""
        cdef Place* place = &self.place
        if not self.look_up(position) and place.entry is not NULL:  # a write reports no miss
            return False
        if self.indexed and place.entry is not NULL:
            self._note_for_indexes(_class_of(place.entry))
        if place.entry is NULL or place.slot.visits is NULL:
            return True
        return can_preserve_in_batch(place.slot, place.entry, place.key_hash)

    cdef void prefetch_keys(self, int step) noexcept:
        """Prefetch the keys that follow the first one in a command with several."""
        cdef Slice[MAX_PREFETCHED] keys
        cdef int[MAX_PREFETCHED] slots
        cdef int count = 0, position = 1 + step
        while position < self.argc:
            keys[count] = self.argv[position]
            slots[count] = slot_of(self.argv[position])
            count += 1
            position += step
            if count == MAX_PREFETCHED or position >= self.argc:
                self.prefetch(keys, slots, count)
                count = 0

    # --- the key at `place` --------------------------------------------------------------------------

    cdef int count_read(self) except -1:
        """Count a hit and an access, or a miss."""
        self.count_lookup()
        self.touch()

    cdef void count_lookup(self) noexcept:
        """Count a hit or a miss, but no access."""
        if self.place.entry is NULL:
            self.misses += 1
        else:
            self.hits += 1

    cdef int touch(self) except -1:
        """Count an access if the key exists."""
        if self.place.entry is not NULL and not is_due(self.place.entry, self.now_ms):
            record_access(self.place.entry, self.steady_ms, self.lfu_settings)

    cdef int add(self, value) except -1:
        """`store_value` without an expiry."""
        self.store_value(value, NO_EXPIRY)

    cdef int store_string(self, Slice text, int64_t expiry_ms) except -1:
        """Create or overwrite the key, and count an access. Call `changed` afterwards."""
        self._note_write(key_table.write_string(&self.store.table, &self.place, text, expiry_ms), bytes)

    cdef int store_value(self, value, int64_t expiry_ms) except -1:
        """`store_string` for an object. Its type must need no `ValueType.stored`."""
        self._note_write(key_table.write_value(&self.store.table, &self.place, value, expiry_ms), type(value))

    cdef int remove(self) except -1:
        """Delete the key, which exists."""
        if self.place.entry is NULL:  # it was just added
            locate(&self.store.table, self.place.key, self.place.slot_number, &self.place)
        key_table.remove(&self.store.table, &self.place)
        self.place.entry = NULL
        self._stored_class = None

    cdef int recount(self) except -1:
        """Count the container's memory. The caller does this after each handler that is done."""
        if self.has_uncounted_change and self.place.entry is not NULL:
            key_table.recount(&self.store.table, &self.place, _container(self.place.entry).memory_bytes())

    cdef void count_growth(self, Py_ssize_t added) noexcept:
        """A faster `recount`, for a handler that knows what it has added to a string or a stream."""
        key_table.recount(&self.store.table, &self.place, reference_of(self.place.entry).value_bytes + added)
        self.has_uncounted_change = False

    cdef int _note_write(self, Entry* entry, type kind) except -1:
        cdef bint is_new = self.place.entry is NULL
        self.place.entry = NULL  # it may have moved
        self._stored_class = kind
        record_access(entry, self.steady_ms, None if is_new else self.lfu_settings)
        if self.indexed:
            self._note_for_indexes(kind)
        if is_new and self.observed:
            self._record(CREATED, "new", self.observed)

    cdef int _note_for_indexes(self, type kind) except -1:
        """An index needs only the final value, which `publish` gives it."""
        if _matches(self.indexed, self.place.key, kind):
            self.to_index[to_bytes(self.place.key)] = None

    # --- its changes ---------------------------------------------------------------------------------

    cdef int changed(self, str event, int64_t elements) except -1:
        """Record the number of changed elements, unless it is 0."""
        if elements:
            self.changes += elements
            self.announce(event)

    cdef int changed_unwatched(self, str event, int64_t elements) except -1:
        self.changes += elements
        if elements and self.observed_bookkeeping:
            self._record(BOOKKEEPING, event, self.observed_bookkeeping)

    cdef int changed_unpropagated(self) except -1:
        """`changed_unwatched` for one change that only save points count."""
        (<KeyspaceState>self.keyspace).changes += 1
        if self.observed_bookkeeping:
            self._record(BOOKKEEPING, None, self.observed_bookkeeping)

    cdef int announce(self, str event) except -1:
        if self.observed or self.watchers:
            self._record(WRITTEN, event, self.observed)

    cdef int _record(self, change, str event, tuple observed) except -1:
        key = to_bytes(self.place.key)
        kind = self._stored_class if self.place.entry is NULL else _class_of(self.place.entry)
        if (change is WRITTEN and key in self.watchers) or _matches(observed, self.place.key, kind):
            self.records.append((key, change, event))


cdef bint _matches(tuple filters, Slice key, type kind) except -1:
    """Whether any `KeyFilter` has this key, and values of this class. None stands for any class."""
    cdef KeyFilter each
    for each in filters:
        if (kind is None or each.has_class(kind)) and each.has_key(to_bytes(key)):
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
