# The C types of `clients/tracked_keys.py`.

cimport cython

cdef Py_ssize_t PARTS, MAX_LISTED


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
    cdef list _parts

    @cython.locals(part=dict, number=Py_ssize_t)
    cpdef remember(self, tracker, key)

    @cython.locals(part=dict, number=Py_ssize_t)
    cdef _invalidate(self, key, writer)

    cdef _send_or_hold(self, tracker, Invalidation invalidation)
    cdef _send(self, tracker, Invalidation invalidation)


@cython.locals(checksum=cython.uint)
cdef Py_ssize_t _part_of(key) except -1
