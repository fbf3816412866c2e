# The C types of `clients/tracked_keys.py`.

cimport cython


@cython.final
cdef class Invalidation:
    cdef list keys
    cdef bytes _push, _message

    cdef bytes push(self)
    cdef bytes message(self)


cdef class TrackedKeys:
    cdef public object running, _prefix_lengths
    cdef readonly object _context
    cdef readonly dict trackers, to_broadcast, _sessions, _broadcasts
    cdef readonly Py_ssize_t key_count, items
    cdef object _config, _client_eviction
    cdef dict _parts

    @cython.locals(part=dict)
    cpdef remember(self, tracker, key)

    @cython.locals(part=dict)
    cdef _invalidate(self, key, writer)

    cdef _send_or_hold(self, tracker, Invalidation invalidation)
    cdef _send(self, tracker, Invalidation invalidation)


cdef _part_of(key)
