from shoal.node.resp.native.buffer cimport Buffer, Slice


cdef list encode_arguments(tuple args)
cdef object to_lua(Slice reply, interpreter)
cdef bint write_result(Buffer* out, result, int resp, Py_ssize_t max_bytes) except -1
