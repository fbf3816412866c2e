# The C types of `text_loops.py`.

cimport cython
from libc.stdint cimport int64_t, uint8_t

from shoal.node.modules.native cimport array_casts

cdef uint8_t QUOTE, BACKSLASH, COMMA, COLON, MINUS, DOT, ZERO, NINE, LOWER_E, UPPER_E, LOWER_U
cdef uint8_t OPEN_ARRAY, CLOSE_ARRAY, OPEN_OBJECT, CLOSE_OBJECT
cdef Py_ssize_t SAFE_DIGITS
cdef dict COMMON

ctypedef int64_t* Numbers

cdef Py_ssize_t closing_quote(const uint8_t* data, Py_ssize_t at, Py_ssize_t stop) noexcept


@cython.locals(data=cython.p_uchar, stop=Py_ssize_t, at=Py_ssize_t, depth=Py_ssize_t, byte=uint8_t)
cpdef Py_ssize_t value_end(bytes text, Py_ssize_t start, Py_ssize_t limit) except -2

cpdef Py_ssize_t next_value(bytes text, Py_ssize_t start) except -2


@cython.locals(data=cython.p_uchar)
cdef bytes piece(bytes text, Py_ssize_t start, Py_ssize_t stop)


@cython.locals(at=Py_ssize_t, name=bytes, _=Py_ssize_t)
cpdef Py_ssize_t child_start(bytes text, Py_ssize_t start, step) except -2


@cython.locals(start=Py_ssize_t, at=Py_ssize_t)
cpdef Py_ssize_t route_start(bytes text, Py_ssize_t skipped, tuple route, Py_ssize_t first) except -2


@cython.locals(start=Py_ssize_t)
cpdef bytes part(bytes text, Py_ssize_t skipped, tuple route, Py_ssize_t first)


@cython.locals(start=Py_ssize_t)
cpdef bytes with_part(bytes text, Py_ssize_t skipped, tuple route, Py_ssize_t first, bytes value)


@cython.locals(end=Py_ssize_t)
cpdef list split(bytes text, Py_ssize_t start, Py_ssize_t stop)


@cython.locals(count=Py_ssize_t)
cpdef Py_ssize_t count_values(bytes text, Py_ssize_t start, Py_ssize_t stop) except -2


@cython.locals(begin=Py_ssize_t, end=Py_ssize_t, _=Py_ssize_t)
cpdef bytes spliced(bytes run, Py_ssize_t start, Py_ssize_t stop, bytes added)


@cython.locals(value=Py_ssize_t, start=Py_ssize_t, end=Py_ssize_t, last=Py_ssize_t, after=Py_ssize_t)
cpdef bytes without_member(bytes text, bytes name)

cpdef list follow_each(list nodes, tuple route, follow)


@cython.locals(total=Py_ssize_t)
cpdef Py_ssize_t text_bytes(nodes) except -2


@cython.locals(total=Py_ssize_t)
cpdef Py_ssize_t short_bytes(nodes, Py_ssize_t limit) except -2


@cython.locals(parts=list)
cpdef bytes object_text(dict members)


cpdef void descend(bytes text, bytes name, tuple route, list nodes, list routes) except *


@cython.locals(
    place=Py_ssize_t, is_wanted=bint, is_object=bint, end=Py_ssize_t, index=Py_ssize_t, child=Py_ssize_t,
)
cdef Py_ssize_t _descend_from(
    bytes text, Py_ssize_t start, bytes name, list route, list nodes, list routes
) except -1

cdef bint has_name(bytes text, bytes name) except -1
cpdef list may_have_name(list nodes, bytes name, Py_ssize_t limit)


@cython.locals(containers=Py_ssize_t, text=bytes, end=Py_ssize_t, child=Py_ssize_t)
cpdef tuple add_children(list nodes, Py_ssize_t start, list found, Py_ssize_t limit)


@cython.locals(view=Numbers, at=Py_ssize_t)
cpdef void shift(numbers, Py_ssize_t start, long long amount) except *


@cython.locals(data=cython.p_uchar, stop=Py_ssize_t, at=Py_ssize_t, length=Py_ssize_t)
cpdef Py_ssize_t string_length(bytes text) except -2


@cython.locals(
    data=cython.p_uchar, out=cython.p_uchar, stop=Py_ssize_t, at=Py_ssize_t, size=Py_ssize_t,
    depth=Py_ssize_t, end=Py_ssize_t, each=Py_ssize_t, byte=uint8_t, writes=bint, breaks=bint,
)
cpdef Py_ssize_t lay_out(bytes text, bytes indent, bytes newline, bytes space, bytearray into) except -2


@cython.locals(data=cython.p_uchar, size=Py_ssize_t, time=Py_ssize_t, each=Py_ssize_t)
cdef Py_ssize_t _repeat(uint8_t* out, Py_ssize_t at, bytes text, Py_ssize_t times, bint writes) except -2


@cython.locals(at=Py_ssize_t, _=Py_ssize_t)
cpdef Py_ssize_t skip(bytes text, Py_ssize_t count) except -2


@cython.locals(at=Py_ssize_t, count=Py_ssize_t, end=Py_ssize_t)
cpdef tuple take_run(bytes text, Py_ssize_t start, Py_ssize_t limit)


@cython.locals(value_start=Py_ssize_t, end=Py_ssize_t, value=bytes)
cpdef Py_ssize_t take_members(bytes text, Py_ssize_t start, Py_ssize_t limit, dict members) except -2


@cython.locals(
    data=cython.p_uchar, stop=Py_ssize_t, at=Py_ssize_t, depth=Py_ssize_t, deepest=Py_ssize_t,
    first=Py_ssize_t, byte=uint8_t, before=uint8_t, is_odd=bint, is_zero=bint,
)
cpdef tuple survey(bytes text)
