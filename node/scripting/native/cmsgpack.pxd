from shoal.node.scripting.native.lua cimport State


cdef int pack(State* state) noexcept nogil
cdef int unpack(State* state) noexcept nogil
