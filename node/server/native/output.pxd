cpdef bint send_bytes(session, bytes data) except -1
cdef int send_unchecked(session, list outgoing, bytes data) except -1
