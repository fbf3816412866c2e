"""A compiled handler's access to the dataset. `call.pxd` explains the rule that handlers follow."""

cimport cython

from shoal.node.resp.native.buffer cimport release, to_bytes


@cython.final
cdef class NativeCall:
    """The running command. One object serves all clients."""

    def __dealloc__(self):
        release(&self.reply)
        release(&self.propagated)

    cdef int begin(self, session) except -1:
        """Read the state that stays the same while only compiled handlers run on `session.db`."""
        keyspace = session.keyspace
        self.session, self.db = session, session.db
        self.now_ms, self.steady_ms = keyspace.now_ms, keyspace.steady_ms
        self.is_propagating = keyspace.is_propagating

    cdef int end(self) except -1:
        """Add the counters to those of the keyspace, and drop all references."""
        keyspace = self.session.keyspace
        keyspace.changes += self.changes
        keyspace.hits += self.hits
        keyspace.misses += self.misses
        self.changes = self.hits = self.misses = 0
        self.session = self.db = None

    cdef void prefetch(self, const Slice* keys, const int* slots, int count) noexcept:
        """Ask the CPU to load the keys of the next commands, so that their cache misses overlap."""

    cdef object find(self):
        """Return the container, or None if the key is missing. For any other type of result, decline."""
        key = to_bytes(self.argv[1])
        expiry_ms = self.db.expiry(key)
        return NotImplemented if expiry_ms is not None and expiry_ms <= self.now_ms else self.db.stored(key)

    cdef object find_for_change(self):
        """Like `find`, but the result may be modified, and `add` or `remove` may follow."""
        if self.db.watchers or self.db.keyspace.snapshots:
            return NotImplemented
        return self.find()

    cdef int count_read(self) except -1:
        """After `find`, count a hit and an access, or a miss."""
        self.db.read(to_bytes(self.argv[1]))

    cdef int touch(self) except -1:
        """After `find_for_change`, count an access if the key exists."""
        self.db.for_change(to_bytes(self.argv[1]))

    cdef int add(self, value) except -1:
        """Create the key, which is missing."""
        self.db.set(to_bytes(self.argv[1]), value)

    cdef int remove(self) except -1:
        """Delete the key, whose container has become empty."""
        self.db.delete(to_bytes(self.argv[1]))


@cython.final
cdef class Handler:
    """A compiled function, wrapped so that it can be a value in a module's `HANDLERS`."""


cdef Handler handler(HandlerFunction run):
    cdef Handler wrapped = Handler()
    wrapped.run = run
    return wrapped
