cimport cython
from libc.stdint cimport int64_t

from shoal.node.commands.native.call cimport NativeCall
from shoal.node.resp.native.buffer cimport Buffer, Slice, release, to_bytes
from shoal.node.server.native.commands cimport Command, Commands
from shoal.node.server.native.meter cimport Meter
from shoal.node.server.native.permissions cimport Permissions

cdef enum:
    MAX_BATCH_COMMANDS = 16
    MAX_BATCH_ARGUMENTS = 1024
    MAX_REQUEST_BYTES = 64 * 1024
    MAX_KEPT_BYTES = 32 * 1024  # a larger buffer is freed after use

cdef enum:
    # Results of `check` that are not slots
    REFUSED = -1
    NO_SLOT = -3

cdef enum Progress:
    # Of a script or a transaction
    RAISED = -1
    NOT_STARTED
    FINISHED
    HANDED_OVER  # Python has finished or suspended it, after ending the dispatcher

ctypedef int64_t (*Clock)() noexcept


cdef struct Request:
    void* command  # a borrowed `Command`
    const Slice* argv
    int argc
    int slot
    Slice encoded  # the bytes that the client sent, if they are at hand
    Py_ssize_t reply_bytes
    int64_t nanoseconds  # only in a transaction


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
    cdef Batch batch
    cdef bint is_share_over
    cdef Clock compiled_clock  # the runtime may set a faster equivalent of the timer's clock

    # The runtime may deliver recorded writes itself. It sets `on_delivered` and adds their size to
    # `delivered`. `propagate` then passes them and their clients to that function, and resets both.
    cdef object on_delivered
    cdef Py_ssize_t delivered

    cdef object _keyspace, _gates, _runner, _timer, _propagation, _clock_ns, _acl
    cdef list _outgoing
    cdef NativeCall _call
    cdef Meter _meter

    # Set by `begin`
    cdef int _open
    cdef bint _is_metered, _is_replay
    cdef bytearray _served
    cdef int64_t _slow_after_ns

    # Set by `begin_client`
    cdef object _session
    cdef Permissions _permissions  # None unless the client is restricted
    cdef Py_ssize_t _room
    cdef int64_t _share_ends_ns, _timed_from_ns
    cdef Command _last_command
    cdef Py_ssize_t _recorded_bytes  # the writes of earlier clients

    cdef Buffer _writes
    cdef list _writers

    cdef int begin(self, bint is_replay=*) except -1
    cdef int begin_client(self, session, Py_ssize_t room) except -1
    cdef int check(self, Command command, const Slice* argv, Py_ssize_t argc) except -2
    cdef bint add(self, Command command, Py_ssize_t argc, Slice encoded) except -1
    cdef int run_batch(self) except -1
    cdef int end_client(self) except -1
    cdef Slice undelivered(self) noexcept
    cdef int propagate(self) except -1
    cdef int end(self) except -1
    cdef int set_clocks(self, now_ms, steady_ms) except -1
    cdef void prefetch(self, const Request* requests, int count) noexcept
    cdef void prefetch_keys(self, const Slice* keys, int count) noexcept

    # For `scripts.pyx`, between batches
    cdef bint is_fully_open(self) noexcept
    cdef bint allows_script(self, Command command, list argv, int first, Py_ssize_t count) except -1
    cdef int64_t started_ns(self) noexcept
    cdef Request* check_nested(self, list argv) except? NULL
    cdef bint run_nested(self, session, Request* request, Slice* reply, Buffer* writes) except -1
    cdef int64_t finish_script(self, Command command, list argv, Slice reply, Slice writes) except? -1

    # For `transactions.pyx`, between batches
    cdef bint is_over_limit(self) noexcept
    cdef bint is_clustered(self) noexcept
    cdef bint is_due(self, Slice key) noexcept
    cdef int check_entry(self, entry, const Request* request) except -2
    cdef Buffer* replies(self) noexcept
    cdef int finish_own(self, const Request* request) except -1
    cdef bint run_queued(self, Request* request, Buffer* writes) except -1
    cdef int finish_transaction(
        self, Command command, Request* queued, int count, Py_ssize_t reply_bytes, Slice writes
    ) except -1

    cdef Py_ssize_t _run_parsed(self, waiting) except -1
    cdef bint _add_parsed(self, list argv) except -1
    cdef Permissions _permissions_of(self, user)
    cdef bint _is_copy_readable(self, int slot) except -1
    cdef bint _has_room(self, const Request* request) noexcept
    cdef bint _run(self, Request* request, Buffer* writes) except -1
    cdef int _record(self, const Request* request, Buffer* writes) except -1
    cdef int64_t _now_ns(self) except? -1
    cdef int _time(self, const Request* last, int calls) except -1
    cdef int64_t _count(self, Command command, int calls) except? -1
    cdef int _charge(self, const Request* first, int calls, int64_t each_ns) except -1
    cdef int _leave_database(self) except -1


cdef inline list arguments_of(const Request* request):
    return [to_bytes(request.argv[index]) for index in range(request.argc)]


cdef inline void trim(Buffer* buffer) noexcept:
    if buffer.capacity > MAX_KEPT_BYTES:
        release(buffer)
