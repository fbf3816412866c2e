# The C types of `marking_loops.py`.

cimport cython
from libc.stdint cimport int64_t

ctypedef const unsigned char* Input
ctypedef unsigned char* Table

cdef bytes _IS_LETTER, _CAN_BE_ESCAPED, _IS_SEPARATOR
cdef bytearray _IS_ALPHANUMERIC


@cython.locals(
    data=Input, is_letter=Input, can_be_escaped=Input, table=bytearray, is_passed=Table, byte=cython.uchar,
    marks=list, size=Py_ssize_t, at=Py_ssize_t, start=Py_ssize_t, count=Py_ssize_t, position=Py_ssize_t,
    exact_until=Py_ssize_t, may_skip=bint, may_match=bint,
)
cpdef list find_marks(
    bytes text, list words, frozenset stop_words, dict terms, stems, bytes initials, Py_ssize_t exact_gap
)


@cython.locals(byte=cython.uchar)
cdef bytes _word_of(bytes piece)


@cython.locals(pieces=list, first=Py_ssize_t, beyond=Py_ssize_t)
cpdef bytes tagged(bytes text, Py_ssize_t start, Py_ssize_t end, list marks, bytes opening, bytes closing)


@cython.locals(data=Input)
cdef bytes _piece(bytes text, Py_ssize_t start, Py_ssize_t end)


@cython.locals(
    group=list, number=Py_ssize_t, lowest=Py_ssize_t, highest=Py_ssize_t, start=Py_ssize_t, end=Py_ssize_t,
    first=Py_ssize_t, last=Py_ssize_t, spare=int64_t, reach=int64_t,
)
cpdef bytes summarized(bytes text, list marks, list idfs, summary, tuple tags, bint has_spaces)

cdef list _best_groups(list marks, list idfs, count)
cdef _score(list group, list idfs)
cdef Py_ssize_t _context_start(bytes text, Py_ssize_t lowest, Py_ssize_t start, bint has_spaces) except -1
cdef Py_ssize_t _context_end(bytes text, Py_ssize_t end, Py_ssize_t highest, bint has_spaces) except -1
cdef Py_ssize_t _run_end(bytes text, Py_ssize_t start, Py_ssize_t end, bint of_separators) except -1
cdef Py_ssize_t _run_start(bytes text, Py_ssize_t start, Py_ssize_t end, bint of_separators) except -1
cdef bytes _whole_letters(bytes text)
cdef bytes _single_spaced(bytes text)
