from shoal.node.dataset.native.table_layout cimport Digits, PairVisitor, TableData, Text
from shoal.node.resp.native.buffer cimport Slice

cdef enum:
    # The same as MAX_DICT_SIZE, so that both implementations keep insertion order equally long.
    MAX_SIZE = 512


cdef bint find(TableData* table, Slice key, Text* value, Digits* digits) noexcept
cdef Text key_at(TableData* table, Py_ssize_t position, Digits* digits) noexcept
cdef int visit_all(TableData* table, PairVisitor visit, void* context) except -1
cdef int put(TableData* table, Text key, Text value) except -1
cdef bint fill(TableData* table, const Slice* strings, Py_ssize_t size) except -1
cdef bint discard(TableData* table, Slice key) noexcept
cdef int copy(TableData* table, TableData* target) except -1
cdef void release(TableData* table) noexcept
cdef Py_ssize_t memory_bytes(TableData* table) noexcept
cdef int check(TableData* table) except -1
