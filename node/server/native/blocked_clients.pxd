# The C types of `clients/blocked_clients.py`.

cimport cython

from shoal.node.server.native cimport block_timeouts


@cython.final
cdef class BlockedClients:
    cdef readonly block_timeouts.BlockTimeouts deadlines
    cdef readonly object run_pending
    cdef object _context, _replies
    cdef dict _sessions

    cpdef block(self, session, blocked)
    cpdef forget(self, session)
