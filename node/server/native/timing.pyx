"""Times a client's commands, and counts them for INFO, the slow log, their slots and their keys.

Reading the clock costs a good part of a GET. So one reading ends a command and starts the next, and
consecutive calls of the same quick command are timed together.
"""

cimport cython

from shoal.node.resp.native.buffer cimport to_bytes
from shoal.node.server.native.meter cimport Usage, charge, is_sample
from shoal.node.server.native.requests cimport arguments_of

from shoal.node.server.monitoring import command_timing
from shoal.node.server.monitoring.meter import named_keys

cdef int64_t SHARE_NS = command_timing.SHARE_NS


@cython.final
cdef class Timing:
    def __cinit__(self, timer, Commands commands not None):
        self._timer, self.meter, self._commands = timer, <Meter?>timer.meter, commands

    cdef int begin(self, bint is_replay) except -1:
        self.is_metered = self.meter.is_on and not is_replay
        self.slow_after_ns, self._clock_ns = self._timer.slow_after_ns, self._timer.clock_ns

    cdef int begin_client(self) except -1:
        self.started_ns = self.now_ns()
        self._share_ends_ns = self.started_ns + SHARE_NS

    cdef int64_t now_ns(self) except? -1:
        if self.compiled_clock is NULL:
            return self._clock_ns()
        return self.compiled_clock()

    cdef bint is_share_over(self) noexcept:
        return self.started_ns > self._share_ends_ns

    cdef int64_t count(self, Command command, int calls) except? -1:
        """Add the time since the client's previous command to the statistics, and return it."""
        cdef int64_t now_ns = self.now_ns(), elapsed_ns = now_ns - self.started_ns
        self.last_command, self.started_ns = command, now_ns
        self._commands.count(command, calls, elapsed_ns)
        return elapsed_ns

    cdef int log_if_slow(self, session, const Request* request, int64_t elapsed_ns) except -1:
        """A command that has blocked enters the log when it finishes."""
        if elapsed_ns >= self.slow_after_ns and session.blocked is None:
            argv = arguments_of(request.argv, request.argc)
            self._timer.record_slow(session, (<Command>request.command).entry, argv, elapsed_ns // 1000)

    cdef int meter_calls(self, db, const Request* first, int calls, int64_t each_ns) except -1:
        """Count calls of a command with keys for their slots and keys."""
        cdef Meter meter = self.meter
        cdef Usage usage
        cdef int index
        for index in range(calls):
            usage = Usage(each_ns, first[index].encoded.size, first[index].reply_bytes, 0)
            charge(meter, first[index].slot, usage)
            if is_sample(meter):
                meter.add_sample(db, _keys(first + index), usage)
        if meter.profile is not None:
            self.started_ns = self.now_ns()  # the next key must not pay for the profile


cdef list _keys(const Request* request):
    cdef Command command = <Command>request.command
    if command.key_count == 1:
        return [to_bytes(request.argv[command.first_key])]
    return named_keys(command.entry, arguments_of(request.argv, request.argc))
