cimport cython

from shoal.node.resp.native.buffer cimport Buffer, Slice
from shoal.node.server.native.commands cimport Command
from shoal.node.server.native.dispatch cimport RAISED, NativeDispatcher, Pipeline, Progress
from shoal.node.server.native.requests cimport Request, Unit


@cython.final
cdef class NativeTransactions:
    cdef NativeDispatcher _dispatcher
    cdef object _context, _runner
    cdef Command _multi, _exec

    # The transaction that is being checked or run. It borrows its arguments from the client's input.
    cdef Buffer _requests  # of `Request`; the command is NULL if it is unknown
    cdef Buffer _arguments  # of `Slice`
    cdef Unit _writes
    cdef bint _spans_slots
    cdef object _late_replies  # of the commands that Python ran in the last replayed transaction

    cdef Progress run(self, session, Command command, Pipeline* pipeline) except RAISED

    cdef Progress _run_read(self, session, Pipeline* pipeline) except RAISED
    cdef Py_ssize_t _run_parsed(self, session, waiting) except -1
    cdef Request* _read(self, Slice* unread) except? NULL
    cdef Request* _take(self, list argv) except? NULL
    cdef Request* _add(self, Py_ssize_t argc, Slice encoded) except NULL
    cdef bint _check_all(self, session, Request* queued, int count) except -1
    cdef Progress _run_whole(self, session) except RAISED
    cdef Progress _execute(self, session, Request* queued, int count) except RAISED
    cdef int _hand_over(self, session, const Request* queued, int count, int done, Py_ssize_t start) except -1
    cdef Progress _watch(self, session, Request* request) except RAISED
    cdef void _forget(self) noexcept
