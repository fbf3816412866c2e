from shoal.node.resp.native.buffer cimport Slice

cdef enum:
    MAX_EXPANSION = 88  # see `lzf.py`

# Returns the compressed size, or -1 if that would exceed the capacity.
cdef Py_ssize_t compress_into(Slice text, char* space, Py_ssize_t capacity) noexcept nogil

# Returns False unless the data is valid and expands to exactly this size.
cdef bint decompress_into(Slice packed, char* space, Py_ssize_t size) noexcept
