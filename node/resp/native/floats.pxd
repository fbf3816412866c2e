from shoal.node.resp.native.buffer cimport Slice

cdef enum:
    MAX_FLOAT_BYTES = 32


cdef Slice float_text(char* space, double number) except *
