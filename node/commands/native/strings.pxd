from libc.stdint cimport int64_t

from shoal.node.commands.native.call cimport NativeCall
from shoal.node.resp.native.buffer cimport Slice


cdef int64_t parse_expiration(NativeCall call, Slice unit, Slice amount) noexcept
cdef int propagate_set(NativeCall call, Slice value, bint keeps_expiry, int64_t expiry_ms) except -1
