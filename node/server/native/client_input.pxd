cimport cython

from shoal.node.resp.native.buffer cimport Slice
from shoal.node.server.native.commands cimport Command
from shoal.node.server.native.dispatch cimport RAISED, NativeDispatcher, Pipeline, Progress
from shoal.node.server.native.scripts cimport NativeScripts
from shoal.node.server.native.transactions cimport NativeTransactions


@cython.final
cdef class NativeInput:
    cdef NativeDispatcher dispatcher
    cdef bint used_python  # set when the turn must be a full one; the runtime clears it

    cdef object _context, _input
    cdef NativeScripts _scripts
    cdef NativeTransactions _transactions
    cdef list _passed_on
    cdef bint _has_begun
    cdef object _steady_ms
    cdef Py_ssize_t _reads, _input_bytes, _credit_bytes, _max_read_bytes

    cdef void prefetch(self, const Slice* reads, int count) noexcept
    cdef int set_clocks(self, now_ms, steady_ms) except -1
    cdef int feed(self, session, Slice data) except -1
    cdef int end(self) except -1

    cdef int _begin(self) except -1
    cdef bint _may_run(self, session, Py_ssize_t size) except -1
    cdef int _run(self, session, Slice data) except -1
    cdef Progress _run_unbatched(self, session, Pipeline* pipeline) except RAISED
    cdef int _fill_batch(self, const char* at, const char* end, int limit) except -1
    cdef Command _first_command(self, Slice data)
    cdef int _pass_on(self, session, Slice data) except -1
