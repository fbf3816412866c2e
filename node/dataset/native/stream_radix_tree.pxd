# The C types of `types/stream_radix_tree.py`.

from shoal.node.dataset.native.chunk_loops cimport SortedChunks


cpdef object nodes_of_key(SortedChunks keys, key)
cdef object _before(SortedChunks keys, key)
cdef object _after(SortedChunks keys, key)
cdef object _common(one, other)
