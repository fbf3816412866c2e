# Parses the common spellings of a timeout. `commands/timeouts.py` handles the others.

from libc.math cimport ceil
from libc.stdint cimport int64_t

from shoal.node.commands.native.scores cimport parse_score
from shoal.node.resp.native.buffer cimport Slice


cdef inline bint parse_timeout(Slice text, int64_t* timeout_ms) except -1:
    cdef double seconds = 0
    if not (parse_score(text, &seconds) and 0 <= seconds <= 1e9):
        return False
    timeout_ms[0] = <int64_t>ceil(seconds * 1000)
    return True
