# The C types of `marking_loops.py`.

cimport cython

cdef bytes _IS_LETTER, _CAN_BE_ESCAPED


@cython.locals(byte=cython.uchar)
cdef int _width(bytes text, Py_ssize_t at) except -1


@cython.locals(marks=list, at=Py_ssize_t, start=Py_ssize_t, position=Py_ssize_t, width=int)
cpdef list find_marks(bytes text, list words, frozenset stop_words, dict terms, stems)


@cython.locals(pieces=list, first=Py_ssize_t, beyond=Py_ssize_t)
cpdef bytes tagged(bytes text, Py_ssize_t start, Py_ssize_t end, list marks, bytes opening, bytes closing)
