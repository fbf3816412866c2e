cimport cython
from libc.stdint cimport int64_t

from shoal.node.commands.native.call cimport NativeCall
from shoal.node.resp.native.buffer cimport Buffer, Slice
from shoal.node.server.native.checks cimport Checks
from shoal.node.server.native.commands cimport Command, Commands
from shoal.node.server.native.python_handlers cimport PythonHandlers
from shoal.node.server.native.requests cimport Request, Unit
from shoal.node.server.native.timing cimport Timing

cdef enum:
    MAX_BATCH_COMMANDS = 16
    MAX_BATCH_ARGUMENTS = 1024
    MAX_REQUEST_BYTES = 64 * 1024

cdef enum Progress:
    # Of a command, a script or a transaction
    RAISED = -1
    NOT_STARTED
    FINISHED
    HANDED_OVER  # Python has finished or suspended the script or transaction, after ending the dispatcher
    MUST_HAND_OVER  # the command has run, but only Python can propagate its writes


cdef struct Pipeline:
    Slice unread
    int left  # how many more commands may run


cdef struct Batch:
    # Consecutive commands of one client. Their keys are prefetched together.
    int count, arguments_used
    Request[MAX_BATCH_COMMANDS] requests
    Slice[MAX_BATCH_ARGUMENTS] arguments


@cython.final
cdef class NativeDispatcher:
    cdef Commands commands
    cdef Checks checks
    cdef Timing timing
    cdef Batch batch
    cdef bint is_share_over  # also if the client has blocked or is closing
    cdef bint has_called_python  # if so, there may be work for the end of the turn; the runtime clears it

    # The runtime may deliver recorded writes itself. It sets `on_delivered` and adds their size to
    # `delivered`. `propagate` then passes them and their clients to that function, and resets both.
    cdef object on_delivered
    cdef Py_ssize_t delivered

    cdef object _keyspace, _runner, _propagation, _tracking
    cdef list _outgoing, _ready_keys
    cdef NativeCall _call
    cdef PythonHandlers _python
    cdef bint _is_replay

    # Set by `begin_client`
    cdef object _session, _tracker
    cdef bint _tracks_reads
    cdef Py_ssize_t _room
    cdef Py_ssize_t _recorded_bytes  # the writes of earlier clients

    cdef Buffer _writes
    cdef list _writers
    cdef Unit _unit  # of a command that propagates several

    cdef int begin(self, bint is_replay=*) except -1
    cdef int begin_client(self, session, Py_ssize_t room) except -1
    cdef bint add(self, Command command, Py_ssize_t argc, Slice encoded) except -1
    cdef bint add_parsed(self, list argv) except -1
    cdef int run_batch(self) except -1
    cdef int end_client(self) except -1
    cdef Slice undelivered(self) noexcept
    cpdef int propagate(self) except -1
    cdef int end(self) except -1
    cdef int set_clocks(self, now_ms, steady_ms) except -1
    cdef void prefetch(self, const Request* requests, int count) noexcept
    cdef void prefetch_keys(self, const Slice* keys, int count) noexcept

    # For `scripts.pyx` and `transactions.pyx`, between batches
    cdef bint is_over_limit(self) noexcept
    cdef bint is_due(self, Slice key) noexcept
    cdef Buffer* replies(self) noexcept
    cdef Request* check_nested(self, list argv) except? NULL
    cdef Progress run_nested(self, session, Request* request, Slice* reply, Unit* unit) except RAISED
    cdef Progress run_queued(self, Request* request, Unit* unit) except RAISED
    cdef int finish_own(self, const Request* request) except -1
    cdef int64_t finish_unit(self, Command command, const Unit* unit) except? -1
    cdef int charge_queued(self, Request* queued, int count, Py_ssize_t reply_bytes) except -1
    cdef int serve_blocked(self) except -1

    cdef Py_ssize_t _run_parsed(self, waiting) except -1
    cdef bint _has_room(self, const Request* request) noexcept
    cdef Progress _run(self, session, Request* request, Unit* unit) except RAISED
    cdef Progress _run_in_python(self, session, Request* request, Unit* unit) except RAISED
    cdef int _reply(self, reply, Request* request, bint is_outermost) except -1
    cdef int _record(self, const Request* request, Unit* unit) except -1
    cdef int _track(self, const Request* request) except -1
    cdef int _time(self, const Request* last, int calls) except -1
    cdef int _queue_replies(self) except -1
    cdef int _queue(self, bytes data) except -1
    cdef int _leave_database(self) except -1
