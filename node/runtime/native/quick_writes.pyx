"""Sends the writes of quick turns to the AOF and the replicas.

How it arises: on its way to the AOF and the backlog, a write passes a dozen Python functions. They cost more
than a turn with one SET, and mostly add to counters.
The rule: the first quick turn takes that path, which selects the database. Later ones write *directly* to the
file and to the replicas' output. The counters and the backlog catch up once, before Python runs a command or
a timer, and direct writing ends there.
Why it is safe: each turn's bytes still reach the file before its replies leave. If the file does not accept
them all, they take the usual path, which handles the error.
"""

cimport cython
from posix.unistd cimport write

cdef enum:
    NO_FILE = -1


@cython.final
cdef class QuickWrites:
    def __cinit__(self, server, node):
        self._node, self._propagation, self._sent = node, server.propagation, []
        self._writes, self._unit = server.propagation.writes, server.propagation.unit
        self._aof, self._aof_pending, self._stream = server.aof, server.aof.pending, server.propagation.stream

    cdef bint propagate(self) except -1:
        """Pass on the turn's writes. Returns False if they need a full turn before they are acknowledged."""
        cdef bint has_writes = len(self._writes) > 0
        if has_writes:
            if self._propagation.catch_up is not None and not self._unit and self._deliver():
                return True
            self._propagation.flush()
        # The dispatcher also flushes by itself, whenever the next client uses another database.
        if self._aof_pending and not self._node.aof_appender.append_pending():
            return False
        if has_writes:
            self._open()
        return True

    cdef int _open(self) except -1:
        """Begin to write directly, if the AOF allows it."""
        fd = self._node.aof_appender.direct_fd() if self._aof.is_recording else NO_FILE
        if fd is not None:
            self._aof_fd = fd
            self._replicas = self._stream.attached if self._stream.is_recording else None
            self._propagation.catch_up = self._catch_up

    cdef bint _deliver(self) except -1:
        cdef bytes writes = b"".join(self._writes)
        cdef const char* data = writes
        cdef Py_ssize_t written, size = len(writes)
        if self._aof_fd != NO_FILE:
            with nogil:
                written = write(self._aof_fd, data, size)
            if written < size:
                self._node.aof_appender.increment.written_ahead = max(written, 0)
                return False
        if self._replicas:
            for replica in self._replicas:
                if replica.is_caught_up:
                    replica.session.send_bytes(writes)
        self._sent.append(writes)
        del self._writes[:]
        return True

    def _catch_up(self):
        writes, self._sent = b"".join(self._sent), []
        if writes and self._aof_fd != NO_FILE:
            self._node.aof_appender.count_direct(len(writes))
        if writes and self._replicas is not None:
            self._stream.history.feed(writes)
