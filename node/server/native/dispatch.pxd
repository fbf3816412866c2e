cimport cython
from libc.stdint cimport int64_t

from shoal.node.commands.native.call cimport NativeCall
from shoal.node.resp.native.buffer cimport Buffer, Slice
from shoal.node.server.native.checks cimport Checks
from shoal.node.server.native.commands cimport Command, Commands
from shoal.node.server.native.pubsub cimport PubSub
from shoal.node.server.native.requests cimport Request, Share
from shoal.node.server.native.timing cimport Timing
from shoal.node.server.native.waiters cimport Waiters
from shoal.node.server.native.writes cimport Writes

cdef enum:
    MAX_BATCH_COMMANDS = 16
    MAX_BATCH_ARGUMENTS = 8192
    MAX_NESTED_ARGUMENTS = 1024  # of one command in a transaction, or of the call of a script
    MAX_REQUEST_BYTES = 1024 * 1024  # no limit for clients can be lower

cdef enum Nesting:
    OUTERMOST
    IN_TRANSACTION
    IN_SCRIPT


@cython.final
cdef class NativeDispatcher:
    cdef Commands commands
    cdef Checks checks
    cdef Timing timing
    cdef Writes writes
    cdef NativeCall call
    cdef bint is_share_over  # also if the client has blocked or is closing
    cdef list errors  # of replayed commands

    # The runtime clears these.
    cdef bint has_called_python  # if so, work may be left for the end of the turn, and a job be due sooner
    cdef bint may_have_left_work  # only the former
    cdef bint needs_full_turn

    cdef object _keyspace, _runner, _table, _tracking, _command_logs
    cdef Waiters _waiters
    cdef PubSub _pubsub
    cdef list _outgoing, _ready_keys
    cdef bint _is_replay

    # Set by `enter`
    cdef object _session
    cdef object tracker
    cdef bint _tracks_reads
    cdef Py_ssize_t _queued_bytes, _max_output_bytes
    cdef int64_t _until_ns

    # Consecutive commands of one client. Their keys are prefetched together.
    cdef Request[MAX_BATCH_COMMANDS] _batch
    cdef Slice[MAX_BATCH_ARGUMENTS] _arguments

    cdef int enter(self, session, Share* share) except -1
    cdef int leave(self) except -1
    cdef int publish(self) except -1
    cdef int set_clocks(self, now_ms, steady_ms) except -1

    cdef Command peek(self, const Share* share)
    cdef bint identify(self, Request* request) except -1
    cdef bint allows(self, Request* request, Nesting nesting) except -1
    cdef bint _allows_in_open_slot(self, Request* request) except -1
    cdef bint is_over_limit(self) noexcept
    cdef bint is_due(self, Slice key) noexcept
    cdef void prefetch(self, const Request* requests, int count) noexcept
    cdef void prefetch_keys(self, const Slice* keys, int count) noexcept

    cdef bint run_batch(self, Share* share) except -1
    cdef bint run(self, session, Request* request, Nesting nesting) except -1
    cdef int64_t finish(self, const Request* request) except? -1
    cdef void check_share(self) noexcept
    cdef int serve_blocked(self) except -1
    cdef int _call_python(self, session, Request* request, Nesting nesting) except -1
    cdef int _call_reworded(self, session, const Request* request) except -1
    cdef int _forget_client(self, Command command) except -1
    cdef int _end_asking(self) except -1
    cdef int _track(self, const Request* request) except -1
    cdef int _finish_tracking(self, Command command) except -1

    cdef int reply(self, reply, bint may_queue) except -1
    cdef Py_ssize_t output_bytes(self) noexcept
    cdef int queue_replies(self) except -1
    cdef int _queue_attached(self) except -1
    cdef int _queue(self, bytes data) except -1
