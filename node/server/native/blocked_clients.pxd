# The C types of `clients/blocked_clients.py`.

cimport cython


@cython.final
cdef class BlockedClients:
    cdef readonly object deadlines, run_pending
    cdef object _context, _replies
    cdef dict _sessions

    cpdef block(self, session, blocked)
    cpdef forget(self, session)
