cimport cython
from libc.stdint cimport int64_t

from shoal.node.server.native.commands cimport Command, Commands
from shoal.node.server.native.meter cimport Meter
from shoal.node.server.native.requests cimport Request

ctypedef int64_t (*Clock)() noexcept


@cython.final
cdef class Timing:
    cdef Clock compiled_clock  # the runtime may set a faster equivalent of the timer's clock
    cdef Meter meter
    cdef int64_t started_ns  # of the client's current command
    cdef Command last_command
    cdef int64_t calls  # those that the client's session has yet to count
    cdef int home_slot  # of the client's database, or NO_SLOT
    cdef object _timer
    cdef Commands _commands

    # Set by `begin`
    cdef bint _is_metered
    cdef int64_t _slow_after_ns

    cdef int begin(self, bint is_replay) except -1
    cdef int64_t now_ns(self) except? -1
    cdef int64_t count(self, session, const Request* request) except? -1
    cdef int record(self, session, const Request* request, int64_t elapsed_ns) except -1
    cdef int meter_call(self, db, const Request* request, int64_t elapsed_ns) except -1
