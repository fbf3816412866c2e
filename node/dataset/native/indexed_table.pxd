from libc.stdint cimport int64_t, uint64_t

from shoal.node.dataset.native.table_layout cimport Digits, IndexedTable, PairVisitor, Text
from shoal.node.resp.native.buffer cimport Slice


cdef IndexedTable* create(Py_ssize_t expected_size) except NULL
cdef IndexedTable* copy(IndexedTable* table) except NULL
cdef void destroy(IndexedTable* table) noexcept
cdef list pieces(IndexedTable* table)
cdef bint find(IndexedTable* table, Slice key, Text* value, Digits* digits) noexcept
cdef Text random_key(IndexedTable* table, uint64_t seed) noexcept
cdef int64_t scan(
    IndexedTable* table, uint64_t cursor, Py_ssize_t count, PairVisitor visit, void* context
) except -1
cdef int put(IndexedTable* table, Text key, Text value) except -1
cdef int discard(IndexedTable* table, Slice key) except -1
cdef Py_ssize_t memory_bytes(IndexedTable* table) noexcept
cdef int check(IndexedTable* table) except -1
