# The C types of `writing.py`.

cimport cython
from libc cimport math
from libc.stdint cimport int64_t

from shoal.node.modules.time_series.native cimport bucket_loops, sample_text_loops
from shoal.node.modules.time_series.native.chunk_loops cimport Chunk

cdef Py_ssize_t _SHORT_NUMBER
cdef double _NAN


@cython.locals(time=int64_t, value=double)
cdef tuple _parse_sample(call, bytes timestamp, bytes text)

cdef int64_t _present_time(call, timestamp) except? -1


@cython.locals(tail=Chunk, previous=int64_t)
cdef bint _store(call, series, int64_t time, double value, policy, runs=*) except -1

cdef _value_at(series, time)
cdef _merged(policy, old, new)


@cython.locals(tail=Chunk, previous=int64_t, bits=int64_t)
cdef bint _append(db, key, series, int64_t time, double value, event) except -1


@cython.locals(at=Py_ssize_t)
cdef bint _are_harmless(tuple words) except -1


@cython.locals(at=Py_ssize_t)
cdef Py_ssize_t _position_after(bytes keyword, tuple words) except -1

cdef _add(call, key, series, timestamp, text, words)


@cython.locals(at=Py_ssize_t, last=dict)
cdef bint _are_ordinary_appends(dict found, tuple words, now_ms) except -1

cdef _propagate_samples(call, list stored, bint is_one_by_one)


@cython.locals(tail=Chunk, change=double, value=double)
cdef _change_by(call, key, bytes amount, tuple words, command, int sign)

cdef _time_among(call, command, tuple words)
