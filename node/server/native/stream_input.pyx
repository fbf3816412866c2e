"""Runs a primary's replication stream straight from its bytes. `replication/applier.py` is the reference."""

cimport cython
from cpython.pyport cimport PY_SSIZE_T_MAX
from libc.string cimport memcmp

from shoal.node.dataset.native.keyspace_state cimport KeyspaceState
from shoal.node.resp.native.buffer cimport Slice, literal, to_bytes
from shoal.node.server.native.commands cimport MULTI, Command
from shoal.node.server.native.dispatch cimport NativeDispatcher
from shoal.node.server.native.requests cimport Request, Share, read, skip
from shoal.node.server.native.transactions cimport NativeTransactions

cdef enum:
    REQUEST_ARGUMENTS = 3


@cython.final
cdef class StreamInput:
    cdef NativeDispatcher _dispatcher
    cdef NativeTransactions _transactions
    cdef object _aof

    def __cinit__(self, NativeDispatcher dispatcher not None, NativeTransactions transactions not None, aof):
        self._dispatcher = dispatcher
        self._transactions = transactions
        self._aof = aof

    def run(self, session, bytes data not None, Py_ssize_t start):
        """See `Replay.apply_in_place`."""
        cdef KeyspaceState keyspace = self._dispatcher._keyspace
        was_replaying = keyspace.is_replaying
        keyspace.is_replaying = True
        try:
            return self._run(session, data, start)
        finally:
            keyspace.is_replaying = was_replaying

    cdef tuple _run(self, session, bytes data, Py_ssize_t start):
        cdef NativeDispatcher dispatcher = self._dispatcher
        if not 0 <= start <= len(data):
            raise ValueError("the start is outside of the data")
        cdef Slice rest = Slice(<const char*>data + start, len(data) - start)
        cdef Share share = Share(rest, NULL, 0, 0, PY_SSIZE_T_MAX, PY_SSIZE_T_MAX, 0, False)
        command = dispatcher.peek(&share)
        if command is None:
            return 0, [], None, 0
        dispatcher.enter(session, &share)
        if not (self._aof.is_recording or dispatcher.writes.is_exporting):
            dispatcher.call.is_propagating = False  # the backlog gets the primary's own bytes
        if command.kind == MULTI:
            self._transactions.run(session, &share)
        elif command.run is not NULL:
            while not dispatcher.is_share_over and dispatcher.run_batch(&share):
                pass
        cdef Py_ssize_t size = share.size
        request = None if dispatcher.errors or dispatcher.is_share_over else self._take_request(&share)
        dispatcher.publish()
        errors = dispatcher.errors
        dispatcher.errors = []
        return size, errors, request, share.size - size

    cdef bytes _take_request(self, Share* share):
        """If REPLCONF GETACK is next, with a marker or without, count it and return its argument."""
        cdef Slice[REQUEST_ARGUMENTS] argv
        cdef Request request
        cdef Share ahead = share[0]
        if not read(&ahead, &request, argv, REQUEST_ARGUMENTS) or request.argc != REQUEST_ARGUMENTS:
            return None
        if not (_equals(argv[1], literal(b"GETACK")) and self._dispatcher.identify(&request)):
            return None
        if not (<Command>request.command).is_replconf:
            return None
        if not (_equals(argv[2], literal(b"*")) or _starts_with(argv[2], literal(b"marker="))):
            return None
        skip(share, &request)
        request.spans_slots = False
        request.reply_bytes = 0
        self._dispatcher.finish(&request)
        return to_bytes(argv[2])


cdef inline bint _starts_with(Slice text, Slice prefix) noexcept:
    return text.size >= prefix.size and not memcmp(text.data, prefix.data, prefix.size)


cdef inline bint _equals(Slice text, Slice word) noexcept:
    return text.size == word.size and _starts_with(text, word)
