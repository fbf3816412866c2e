cimport cython
from libc.stdint cimport int64_t

from shoal.node.resp.native.buffer cimport Buffer
from shoal.node.server.native.commands cimport Command
from shoal.node.server.native.dispatch cimport NativeDispatcher
from shoal.node.server.native.meter cimport Meter

cdef enum ScriptOutcome:
    RAISED = -1
    NOT_STARTED
    FINISHED
    HANDED_OVER  # Python has finished or suspended the script, after ending the dispatcher


@cython.final
cdef class NativeScripts:
    cdef Py_ssize_t written_bytes  # the arguments of the scripts' writes; `NativeInput` clears it

    cdef NativeDispatcher _dispatcher
    cdef Meter _meter
    cdef object _scripts, _script_session, _runner
    cdef object _switch, _body  # bound methods, for `_execute_in_worker`
    cdef bytearray _served

    # The running script. `_caller` is None if there is none, or if Python has taken over.
    cdef object _caller, _script
    cdef Command _command
    cdef list _argv
    cdef int64_t _key_count, _started_ns
    cdef int _flags, _slot
    cdef bint _wrote
    cdef Buffer _reply, _writes
    cdef Py_ssize_t _write_count

    cdef ScriptOutcome run(self, session, Command command, list argv) except RAISED
    cdef object call(self, tuple args, interpreter)

    cdef bint _check_keys(self, list argv) except -1
    cdef object _find(self, Command command, bytes name)
    cdef object _execute_in_worker(self, tuple args)
    cpdef object _execute(self, tuple args)
    cdef bint _may_call(self, Command command, int slot) noexcept
    cdef int _finish(self, Py_ssize_t request_bytes) except -1
    cdef void _forget(self) noexcept
