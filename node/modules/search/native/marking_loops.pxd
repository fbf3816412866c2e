# The C types of `marking_loops.py`.

cimport cython

ctypedef const unsigned char* Input
ctypedef unsigned char* Table

cdef bytes _IS_LETTER, _CAN_BE_ESCAPED
cdef bytearray _IS_ALPHANUMERIC


@cython.locals(
    data=Input, is_letter=Input, can_be_escaped=Input, table=bytearray, is_passed=Table, byte=cython.uchar,
    marks=list, size=Py_ssize_t, at=Py_ssize_t, start=Py_ssize_t, count=Py_ssize_t, position=Py_ssize_t,
    exact_until=Py_ssize_t, may_skip=bint,
)
cpdef list find_marks(
    bytes text, list words, frozenset stop_words, dict terms, stems, bytes initials, Py_ssize_t exact_gap
)

cdef bytes _word_of(bytes piece)


@cython.locals(pieces=list, first=Py_ssize_t, beyond=Py_ssize_t)
cpdef bytes tagged(bytes text, Py_ssize_t start, Py_ssize_t end, list marks, bytes opening, bytes closing)
