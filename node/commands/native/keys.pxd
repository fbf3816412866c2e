from libc.stdint cimport int64_t

from shoal.node.commands.native.call cimport NativeCall
from shoal.node.resp.native.buffer cimport Slice


cdef int64_t parse_expiry(NativeCall call, Slice amount, int64_t scale, int64_t base_ms) noexcept
cdef bint may_change_all(NativeCall call, int step) except -1
cdef int set_expiry(NativeCall call, int64_t at_ms) except -1
cdef int propagate_for_key(NativeCall call, const char* name) except -1
