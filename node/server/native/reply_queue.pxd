# The C types of `durable/reply_queue.py`.

cdef class ReplyQueue:
    cdef public object _context, _queue
    cdef public dict clients
    cdef object _keyspace
    cdef list _outgoing

    cpdef sort(self, needed, confirmed)
    cpdef hold(self, sequence)
    cpdef release(self, confirmed)
