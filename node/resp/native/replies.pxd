from shoal.node.resp.native.buffer cimport Buffer


cdef bint write_reply(Buffer* out, reply, int resp) except -1
