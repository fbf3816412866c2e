cimport cython

from shoal.node.server.native.dispatch cimport NativeDispatcher
from shoal.node.server.native.requests cimport Share


@cython.final
cdef class Acknowledgments:
    cdef NativeDispatcher _dispatcher
    cdef object _server, _replication, _keyspace
    cdef list _replicas
    cdef dict _waiting
    cdef bint is_current  # the owner clears it before Python runs
    cdef bint _is_awaited  # by FAILOVER or a migration

    cdef bint run(self, session, Share* share) except -1
