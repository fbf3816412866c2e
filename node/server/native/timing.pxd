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
    cdef object _timer, _clock_ns
    cdef Commands _commands

    # Set by `begin`
    cdef bint is_metered
    cdef int64_t slow_after_ns

    # Set by `begin_client`
    cdef int64_t started_ns  # of the client's current command
    cdef int64_t _share_ends_ns
    cdef Command last_command

    cdef int begin(self, bint is_replay) except -1
    cdef int begin_client(self) except -1
    cdef int64_t now_ns(self) except? -1
    cdef bint is_share_over(self) noexcept
    cdef int64_t count(self, Command command, int calls) except? -1
    cdef int log_if_slow(self, session, const Request* request, int64_t elapsed_ns) except -1
    cdef int meter_calls(self, db, const Request* first, int calls, int64_t each_ns) except -1
