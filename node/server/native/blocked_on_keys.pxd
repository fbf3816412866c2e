# The C types of `clients/blocked_on_keys.py`.

cimport cython

from shoal.node.server.native cimport blocked_clients


@cython.final
cdef class BlockedKey:
    cdef BlockedOnKeys owner
    cdef object database, key
    cdef dict queues
    cdef readonly dict if_gone
    cdef bint is_ready

    cpdef watched_key_changed(self)
    cdef join(self, session, wait)
    cpdef leave(self, session, wait)


@cython.final
cdef class BlockedOnKeys:
    cdef readonly blocked_clients.BlockedClients clients
    cdef readonly list ready
    cdef readonly dict retries
    cdef bint has_left_work, _is_serving
    cdef object _context, _gates, _keyspace, _propagate, _acl, _retry, _compiled_retry, _first_retry_ms
    cdef list _held
    cdef dict _keys

    @cython.locals(blocked_key=BlockedKey)
    cpdef block(self, session, wait)
    cdef BlockedKey _blocked_key(self, database, key)
    cdef drop(self, BlockedKey blocked_key)
    cdef _plan_retry(self, BlockedKey blocked_key, wait)

    @cython.locals(blocked_key=BlockedKey)
    cpdef serve(self, retry, compiled_retry=*)
    cdef _kind_at(self, BlockedKey blocked_key)
    cdef _serve_key(self, BlockedKey blocked_key)
    cdef _serve_if_gone(self, BlockedKey blocked_key, kind)
    cdef bint _offer(self, session, wait, BlockedKey blocked_key) except -1
    cdef _serve_client(self, session, wait, BlockedKey blocked_key)
    cdef bint _redirect_if_moved(self, session, wait, BlockedKey blocked_key) except -1
    cdef bint _hold(self, session, wait, BlockedKey blocked_key) except -1
