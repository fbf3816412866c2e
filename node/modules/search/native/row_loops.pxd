# The C types of `row_loops.py`.

cimport cython
from libc cimport math
from libc.stdint cimport int64_t

cdef int64_t _ROWS_PER_CHECK, _BYTES_PER_CHECK, _FIELD_BYTES, _FIELD_WORK
cdef list _SMALL_INTEGERS


@cython.locals(
    payloads=list, contents=list, content=list, fields=list, hidden=list, names=dict, is_json=bint,
    is_whole=bint, number=Py_ssize_t, held=int64_t, work=int64_t, size=int64_t, distance=double,
)
cpdef tuple read_rows(db, layout, list keys, dict distances, as_array, budget, int64_t max_bytes)

cdef list _without(list hidden, list content)
cdef _normalized(text)


@cython.locals(number=Py_ssize_t, content=list, names=list, place=Py_ssize_t, start=Py_ssize_t)
cpdef lead_with(name, path, list values, list contents, list distance_names)


@cython.locals(place=Py_ssize_t)
cpdef dict as_map(content)

cpdef list result_array(total, dict columns, Py_ssize_t count)


@cython.locals(number=Py_ssize_t)
cpdef list result_maps(dict columns, Py_ssize_t count)

cpdef list picked(values, positions)
cpdef dict taken(dict columns, positions)
cpdef values_of(column)


@cython.locals(size=int64_t, overhead=int64_t)
cpdef int64_t column_size(column) except -1


@cython.locals(number=double)
cdef list _rounded_numbers(list numbers)


@cython.locals(shows_null=bint, number=Py_ssize_t)
cpdef list field_maps(dict columns, Py_ssize_t count, dict places, set nullable, listed)

cdef bint _is_hidden(bytes name) except -1
