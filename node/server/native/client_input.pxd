cimport cython

from shoal.node.resp.native.buffer cimport Slice
from shoal.node.server.native.acknowledgments cimport Acknowledgments
from shoal.node.server.native.dispatch cimport NativeDispatcher
from shoal.node.server.native.forwarding cimport Forwarder
from shoal.node.server.native.requests cimport Share
from shoal.node.server.native.scripts cimport NativeScripts
from shoal.node.server.native.transactions cimport NativeTransactions


@cython.final
cdef class NativeInput:
    cdef NativeDispatcher dispatcher
    cdef readonly NativeScripts scripts
    cdef readonly object replay_in_place
    cdef object on_publish  # the runtime may set a function that publishes its own counters

    cdef object _context, _input, _reference, _client_limits, _client_eviction
    cdef set _active
    cdef NativeTransactions _transactions
    cdef Acknowledgments _acknowledgments
    cdef Forwarder _forwarder  # None until the first plain client connects

    # Valid from the first `feed` until `publish`
    cdef object _steady_ms
    cdef Py_ssize_t _reads, _input_bytes, _credit_bytes, _max_input_bytes

    cdef int prefetch(self, const Slice* reads, int count) except -1
    cdef int prefetch_client(self, session) except -1
    cdef int set_clocks(self, now_ms, steady_ms) except -1
    cdef int feed(self, session, Slice data) except -1
    cdef int publish(self) except -1

    cdef bint _find_key(self, Slice data, Slice* key) except -1
    cdef int _run_input(self, session, Slice data, bytearray owner) except -1
    cdef bint _may_run(self, session, Slice data) except -1
    cdef bint _run(self, session, Share* share) except -1
    cdef bint _run_compiled(self, session, Share* share) except -1
    cdef bint _ask_python(self, session, Share* share, list argv) except -1


cdef Py_ssize_t missing_after(session, Slice data) except -1
