from shoal.node.resp.native.buffer cimport Slice


cdef int slot_of(Slice key) noexcept
