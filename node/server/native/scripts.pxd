cimport cython
from libc.stdint cimport int64_t

from shoal.node.resp.native.buffer cimport Buffer, Slice
from shoal.node.scripting.native.bridge cimport Bridge
from shoal.node.server.native.commands cimport Command
from shoal.node.server.native.dispatch cimport (
    MAX_BATCH_ARGUMENTS, RAISED, NativeDispatcher, Pipeline, Progress,
)
from shoal.node.server.native.meter cimport Meter
from shoal.node.server.native.requests cimport Request, Unit


@cython.final
cdef class NativeScripts(Bridge):
    cdef Py_ssize_t written_bytes  # the arguments of the scripts' writes; `NativeInput` clears it

    cdef NativeDispatcher _dispatcher
    cdef Meter _meter
    cdef object _context, _scripts, _script_session, _runner
    cdef object _switch, _body  # bound methods, for `_execute_in_worker`
    cdef bytearray _served

    # The client's next commands. This is a copy, because the worker cannot read the main greenlet's stack.
    cdef Pipeline _pipeline
    cdef object _waiting  # replaces the unread bytes if Python has parsed them
    cdef int64_t _until_ns
    cdef tuple _handed_over  # the entry, the arguments and the start of the script that Python has taken over

    # The running script. `_caller` is None if there is none, or if Python has taken over.
    cdef object _caller, _script
    cdef Command _command
    cdef list _argv
    cdef Slice[MAX_BATCH_ARGUMENTS] _arguments
    cdef int64_t _started_ns
    cdef int64_t _time_us  # 0 until it calls TIME
    cdef int _flags, _slot
    cdef bint _is_read_only, _spans_slots, _wrote
    cdef Buffer _kept_reply  # of its last command, unless the dispatcher has that
    cdef Unit _writes
    cdef Py_ssize_t _request_bytes

    cdef Progress run(self, session, Pipeline* pipeline) except RAISED

    cdef Progress _run(self, session, Pipeline* pipeline, waiting, int64_t until_ns) except RAISED
    cdef bint _start_next(self, session, bint may_be_long) except -1
    cdef bint _start(self, session, list argv, bint may_be_long) except -1
    cdef bint _take_arguments(self, list argv) except -1
    cdef bint _check_slots(self, Command command) except -1
    cdef object _find(self, Command command, bytes name)
    cdef object _execute_in_worker(self)
    cpdef object _execute_all(self, bint is_in_worker)
    cdef object _execute(self)
    cdef Request* _check(self, const Slice* argv, int argc) except? NULL
    cdef bint _tell_time(self, const Slice* argv, Slice* reply) except -1
    cdef bint _may_call(self, Command command, int slot) except -1
    cdef int _finish(self) except -1
    cdef int _hand_over(self, caller) except -1
    cdef void _forget(self) noexcept
