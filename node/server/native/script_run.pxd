# The C types of `scripting/script_run.py`.

cimport cython
from libc.stdint cimport int64_t


@cython.final
cdef class ScriptRun:
    cdef public object script, caller, slot
    cdef public int64_t started_ns
    cdef public int targets
    cdef public bint read_only, spans_slots, is_ordinary, is_busy, wrote, killed, is_abandoned

    cpdef begin(self, session)
