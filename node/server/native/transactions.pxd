cimport cython

from shoal.node.resp.native.buffer cimport Buffer
from shoal.node.server.native.dispatch cimport NativeDispatcher
from shoal.node.server.native.requests cimport Request, Share
from shoal.node.server.native.scripts cimport NativeScripts


@cython.final
cdef class NativeTransactions:
    cdef NativeDispatcher _dispatcher
    cdef NativeScripts _scripts
    cdef object _config
    cdef const Share* _share  # valid during `run`

    # The commands that are being checked or run. They borrow their arguments from the client's input.
    cdef Buffer _requests  # of `Request`
    cdef Buffer _arguments  # of `Slice`

    cdef bint run(self, session, Share* share) except -1

    cdef Request* _read(self, Share* share) except? NULL
    cdef Request* _all(self) noexcept
    cdef bint _run_whole(self, session, Share* ahead) except -1
    cdef bint _run_queued(self, session) except -1
    cdef bint _queue(self, transaction, Request* request) except -1
    cdef bint _watch(self, session, Request* request) except -1
    cdef bint _may_execute(self, session, Request* queued, int count, Request* exec_) except -1
    cdef bint _may_nest(self, session, Request* request) except -1
    cdef int _execute(self, session, Request* queued, int count, Request* exec_) except -1
