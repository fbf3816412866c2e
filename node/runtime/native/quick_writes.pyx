"""Sends the writes of quick turns to the AOF and the replicas.

How it arises: on its way to the AOF and the backlog, a write passes a dozen Python functions. They cost more
than a turn with one SET, and mostly add to counters.
The rule: the first quick turn takes that path, which selects the database. Later ones write *directly* to the
file and to the replicas' output. The counters and the backlog catch up once, before Python runs a command or
a timer, and direct writing ends there.
Why it is safe: each turn's bytes still reach the file before its replies leave. If the file does not accept
them all, they take the usual path, which handles the error.

In durable mode, markers are direct too. That starts only after the usual path has sent one. Whatever could
forbid the next one, or change more than its number, happens in Python.
"""

cimport cython
from libc.stdio cimport snprintf
from posix.unistd cimport write

from shoal.node.server.native.attributes cimport Attribute, attribute, load, store

from shoal.node.runtime.process.blocking_io import BLOCKING_IO
from shoal.node.server.state.session import Session

cdef Attribute OUT = attribute(Session, "out")
cdef Attribute OUT_BYTES = attribute(Session, "out_bytes")
cdef Attribute CALL = attribute(type(BLOCKING_IO), "call")
cdef object blocking_io = BLOCKING_IO

cdef enum:
    NO_FILE = -1
    MAX_MARKER_BYTES = 96


@cython.final
cdef class QuickWrites:
    def __cinit__(self, server, node):
        self._server = server
        self._node = node
        self._propagation = server.propagation
        self._sent = []
        self._writes = server.propagation.writes
        self._unit = server.propagation.unit
        self._aof = server.aof
        self._aof_pending = server.aof.pending
        self._stream = server.propagation.stream
        self._outgoing = server.outgoing
        self._marker_requests = server.gates.marker_requests

    cdef bint propagate(self) except -1:
        """Pass on the turn's writes. Returns False if they need a full turn before they are acknowledged."""
        durable = self._server.durable
        self._is_durable = durable is not None and durable.confirmations is not None
        if self._is_durable:
            return self._propagate_with_marker(durable)
        cdef bint has_writes = len(self._writes) > 0
        if has_writes:
            if self._propagation.catch_up is not None and not self._unit:
                if self._deliver(b"".join(self._writes)):
                    return True
            self._propagation.flush()
        # The dispatcher also flushes by itself, whenever the next client uses another database.
        if self._aof_pending and not self._node.aof_appender.append_pending():
            return False
        if has_writes:
            self._open(True)
        return True

    cdef bint _propagate_with_marker(self, durable) except -1:
        """This also leaves in `outgoing` only what may be sent now."""
        tally = durable.confirmations
        cdef bint has_writes = len(self._writes) > 0
        cdef bint needs_marker = has_writes or len(self._marker_requests) > 0
        cdef bint is_open = self._propagation.catch_up is not None and (self._has_database or not has_writes)
        if not is_open or self._unit or self._aof_pending or self._stream.needs_marker:
            self._propagation.flush()
            if not durable.finish_quick_turn(self._node.aof_appender.append_pending):
                return False
            if needs_marker:
                self._open(has_writes)
            return True
        if needs_marker:
            if not self._deliver(b"".join([*self._writes, _short_marker(tally.sequence + 1)])):
                return False  # the full turn sends the same bytes
            tally.count_direct()
            self._marker_requests.clear()
        durable.held.sort(tally.sequence, self._stream.confirmed_sequence)
        return True

    cdef bint has_left_work(self) except -1:
        """Whether a client whose replies `propagate` has released must be closed, or may go on."""
        return self._is_durable and (self._server.closing or self._server.runnable)

    cdef int _open(self, bint has_database) except -1:
        """Begin to write directly, if the AOF allows it."""
        fd = self._node.aof_appender.direct_fd() if self._aof.is_recording else NO_FILE
        if fd is not None:
            self._aof_fd = fd
            self._has_database = has_database
            self._replicas = self._stream.attached if self._stream.is_recording else None
            self._credit_bytes = self._server.client_limits.credit_bytes
            self._propagation.catch_up = self._catch_up

    cdef bint _deliver(self, bytes writes) except -1:
        cdef const char* data = writes
        cdef Py_ssize_t written, size = len(writes)
        if self._aof_fd != NO_FILE:
            store(blocking_io, CALL, writes)  # `with BLOCKING_IO`, inlined
            with nogil:
                written = write(self._aof_fd, data, size)
            store(blocking_io, CALL, None)
            if written < size:
                self._node.aof_appender.increment.written_ahead = max(written, 0)
                return False
        if self._replicas:
            for replica in self._replicas:
                if replica.is_caught_up:
                    self._send(replica.session, writes)
        self._sent.append(writes)
        del self._writes[:]
        return True

    cdef int _send(self, session, bytes writes) except -1:
        """`ServerSession.send_bytes`, inlined for a replica that keeps up."""
        if load(session, OUT_BYTES) or len(writes) > self._credit_bytes:
            session.send_bytes(writes)
        else:
            self._outgoing.insert(0, session)
            (<list?>load(session, OUT)).append(writes)
            store(session, OUT_BYTES, len(writes))

    def _catch_up(self):
        writes = b"".join(self._sent)
        self._sent = []
        if writes and self._aof_fd != NO_FILE:
            self._node.aof_appender.count_direct(len(writes))
        if writes and self._replicas is not None:
            self._stream.history.feed(writes)


cdef bytes _short_marker(long long sequence):
    """`marker_command(sequence)`"""
    cdef char[MAX_MARKER_BYTES] argument, command
    cdef int size = snprintf(argument, MAX_MARKER_BYTES, b"marker=%lld", sequence)
    cdef const char* form = b"*3\r\n$8\r\nREPLCONF\r\n$6\r\nGETACK\r\n$%d\r\n%s\r\n"
    return command[: snprintf(command, MAX_MARKER_BYTES, form, size, argument)]
