"""Times a client's commands, and counts them for INFO, the slow log, their slots and their keys.

Reading the clock costs a good part of a GET. So one reading ends a command and starts the next.
"""

cimport cython

from shoal.node.resp.native.buffer cimport to_bytes
from shoal.node.server.native.commands cimport SCRIPT
from shoal.node.server.native.meter cimport Usage, charge, is_sample
from shoal.node.server.native.requests cimport arguments_of

from shoal.node.server.monitoring.meter import named_keys


@cython.final
cdef class Timing:
    def __cinit__(self, timer, Commands commands not None):
        self._timer = timer
        self.meter = <Meter?>timer.meter
        self._commands = commands

    cdef int begin(self, bint is_replay) except -1:
        self._is_metered = self.meter.is_on and not is_replay
        self._slow_after_ns = self._timer.slow_after_ns

    cdef int64_t now_ns(self) except? -1:
        if self.compiled_clock is NULL:
            return self._timer.clock_ns()
        return self.compiled_clock()

    cdef int64_t count(self, session, const Request* request) except? -1:
        """`record` the time since the client's previous command, and return it."""
        cdef int64_t now_ns = self.now_ns(), elapsed_ns = now_ns - self.started_ns
        self.last_command = <Command>request.command
        self.started_ns = now_ns
        self.record(session, request, elapsed_ns)
        return elapsed_ns

    cdef int record(self, session, const Request* request, int64_t elapsed_ns) except -1:
        """A command that has blocked enters the slow log when it finishes."""
        self.calls += 1
        self._commands.count(<Command>request.command, elapsed_ns)
        if elapsed_ns >= self._slow_after_ns and session.blocked is None:
            argv = arguments_of(request.argv, request.argc)
            self._timer.record_slow(session, (<Command>request.command).entry, argv, elapsed_ns // 1000)

    cdef int meter_call(self, db, const Request* request, int64_t elapsed_ns) except -1:
        """Count a command with keys, or a script, for its slot and its keys."""
        cdef Command command = <Command>request.command
        cdef Usage usage = Usage(elapsed_ns, request.encoded.size, request.reply_bytes, 0)
        if not self._is_metered or not (command.has_keys or command.kind == SCRIPT):
            return 0
        if self.home_slot >= 0:
            charge(self.meter, self.home_slot, usage)
        elif request.slot >= 0:
            charge(self.meter, request.slot, usage)
        if is_sample(self.meter):
            self.meter.add_sample(db, _keys(request), usage)
        if self.meter.profile is not None:
            self.started_ns = self.now_ns()  # the next key must not pay for the profile


cdef list _keys(const Request* request):
    cdef Command command = <Command>request.command
    cdef Py_ssize_t position, first = command.first_key
    end = first + command.key_count if command.key_count else request.argc - command.after_keys
    if first:
        return [to_bytes(request.argv[position]) for position in range(first, end, command.key_step or 1)]
    return named_keys(command.entry, arguments_of(request.argv, request.argc))
