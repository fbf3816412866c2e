# The C types of `clients/pubsub.py`.

cimport cython


@cython.final
cdef class PubSub:
    cdef readonly dict channels, patterns, shard_channels
    cdef readonly list held
    cdef public object on_audience, running
    cdef bint has_left_work
    cdef object _client_eviction
    cdef dict _listeners, _matches, _channels_of_slot, _home_slots

    cdef add(self, session, kind, name)
    cdef discard(self, session, kind, name)
    cdef _remove(self, session, subscriptions, kind, name)
    cdef _end_if_empty(self, session)

    @cython.locals(delivered=Py_ssize_t)
    cpdef publish(self, channel, message)
    cdef Py_ssize_t _deliver(self, dict listeners, tuple parts) except -1


cdef bint _may_hear_server(kind, name) except -1
cdef _count(subscriptions, kind)
