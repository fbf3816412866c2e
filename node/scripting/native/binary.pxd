from shoal.node.scripting.native.lua cimport State


cdef void add_bit_functions(State* state) noexcept nogil
cdef int pack_struct(State* state) noexcept nogil
cdef int unpack_struct(State* state) noexcept nogil
