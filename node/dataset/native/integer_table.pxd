from libc.stdint cimport int64_t

from shoal.node.dataset.native.table_layout cimport Digits, PairVisitor, TableData, Text
from shoal.node.resp.native.buffer cimport Slice


cdef Py_ssize_t position_of(TableData* table, Slice key) noexcept
cdef Text key_at(TableData* table, Py_ssize_t position, Digits* digits) noexcept
cdef int visit_all(TableData* table, PairVisitor visit, void* context) except -1
cdef int add(TableData* table, int64_t number) except -1
cdef bint discard(TableData* table, Slice key) noexcept
cdef int copy(TableData* table, TableData* target) except -1
cdef void release(TableData* table) noexcept
cdef int check(TableData* table) except -1
