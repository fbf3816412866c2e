cimport cython
from libc.stdint cimport int64_t

from shoal.node.commands.native.call cimport NativeCall
from shoal.node.resp.native.buffer cimport Buffer, Slice
from shoal.node.server.native.commands cimport Command, Commands
from shoal.node.server.native.meter cimport Meter

cdef enum:
    MAX_BATCH_COMMANDS = 16
    MAX_BATCH_ARGUMENTS = 1024
    MAX_REQUEST_BYTES = 64 * 1024


cdef struct Request:
    void* command  # a borrowed `Command`
    const Slice* argv
    int argc
    int slot
    Slice encoded  # the bytes that the client sent, if they are at hand
    Py_ssize_t reply_bytes


cdef struct Batch:
    # Consecutive commands of one client. Their keys are prefetched together.
    int count, arguments_used
    Request[MAX_BATCH_COMMANDS] requests
    Slice[MAX_BATCH_ARGUMENTS] arguments


@cython.final
cdef class NativeDispatcher:
    cdef Commands commands
    cdef Batch batch
    cdef bint is_share_over

    cdef object _keyspace, _gates, _runner, _timer, _propagation, _clock_ns
    cdef list _outgoing
    cdef NativeCall _call
    cdef Meter _meter

    # Set by `begin`
    cdef int _open
    cdef bint _is_metered
    cdef bytearray _served
    cdef int64_t _slow_after_ns

    # Set by `begin_client`
    cdef object _session
    cdef Py_ssize_t _room
    cdef int64_t _share_ends_ns, _timed_from_ns
    cdef Command _last_command
    cdef bint _has_written

    cdef Buffer _writes
    cdef list _writers

    cdef int begin(self, bint is_replay=*) except -1
    cdef int begin_client(self, session, Py_ssize_t room) except -1
    cdef bint add(self, Command command, Py_ssize_t argc, Slice encoded) noexcept
    cdef int run_batch(self) except -1
    cdef int end_client(self) except -1
    cdef bint propagate(self) except -1
    cdef int end(self) except -1

    cdef Py_ssize_t _run_parsed(self, waiting) except -1
    cdef bint _add_parsed(self, list argv) except -1
    cdef void _prefetch(self) noexcept
    cdef bint _run(self, Request* request) except -1
    cdef int _record(self, const Request* request) except -1
    cdef int _time(self, const Request* last, int calls) except -1
    cdef int _charge(self, const Request* first, int calls, int64_t each_ns) except -1
    cdef int _leave_database(self) except -1
