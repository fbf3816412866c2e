from shoal.node.scripting.native.lua cimport State


cdef int encode(State* state) noexcept nogil
cdef int decode(State* state) noexcept nogil
