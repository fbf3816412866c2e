cpdef bint send_bytes(session, bytes data) except -1
