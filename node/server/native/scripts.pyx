"""Runs cached scripts and functions, and their commands, with the compiled handlers.

How it arises: a script may need Python's dispatcher halfway, after it has written: for a command that uses
more than keys, for a refusal, for RESP3, or because it has become busy.
The rule: a script starts here only for a plain client while every gate is open. Its writes collect in a
buffer. Before Python sees anything of it, `hand_over` builds the state that Python would have by then. Python
then runs the script's remaining commands, propagates all of its writes and replies.
Why it is safe: until the handover, commands have used only keys, so the dispatcher's state is current. The
handover ends the dispatcher, and the script never uses it again. So a suspended script holds nothing here.
"""

cimport cython
from libc.stdint cimport INT64_MAX

from shoal.node.dataset.native.slots cimport slot_of
from shoal.node.resp.native.buffer cimport (
    append, contents, is_keyword, literal, parse_integer, release, slice_of, to_bytes,
)
from shoal.node.resp.native.parser cimport take_command
from shoal.node.resp.native.writer cimport write_array, write_bulk_integer
from shoal.node.server.native.attributes cimport Attribute, attribute, load
from shoal.node.server.native.commands cimport SCRIPT
from shoal.node.server.native.dispatch cimport (
    FINISHED, HANDED_OVER, MAX_BATCH_ARGUMENTS, MAX_REQUEST_BYTES, MUST_HAND_OVER, NOT_STARTED, Batch,
)
from shoal.node.server.native.meter cimport Usage, charge, header_bytes, is_sample
from shoal.node.server.native.requests cimport NO_SLOT, REFUSED, clear_unit, trim, writes_of

from shoal.node.resp.native.parser import parse_leading
from shoal.node.scripting.shebang import ScriptFlag
from shoal.node.server.monitoring.command_timing import SHARE_NS
from shoal.node.server.scripting.runs import Runnable, ScriptRun
from shoal.node.server.state.session import Session

cdef Attribute RESP = attribute(Session, "resp")
cdef Attribute DEBUGS_SCRIPTS = attribute(Session, "debugs_scripts")
cdef Attribute NAME = attribute(Runnable, "name")
cdef Attribute FLAGS = attribute(Runnable, "flags")
cdef Attribute COMPILED = attribute(Runnable, "compiled")
cdef Attribute INTERPRETER = attribute(Runnable, "interpreter")
cdef Attribute IS_BOUNDED = attribute(Runnable, "is_bounded")

cdef int NO_WRITES = ScriptFlag.NO_WRITES, NO_CLUSTER = ScriptFlag.NO_CLUSTER
cdef int COMPATIBLE = ScriptFlag.COMPATIBLE
cdef int MAY_CROSS_SLOTS = ScriptFlag.COMPATIBLE | ScriptFlag.ALLOW_CROSS_SLOT_KEYS
cdef object ENCODED = object()  # stands for the reply that is in the buffer

cdef enum:
    FIRST_KEY = 3


@cython.final
cdef class NativeScripts(Bridge):
    """The compiled counterpart of `Scripts.run` and `ScriptCalls.call`. It implements `CompiledScripts`."""

    def __cinit__(self, context, NativeDispatcher dispatcher not None, runner, scripts):
        self._dispatcher, self._runner, self._meter = dispatcher, runner, <Meter?>runner.timer.meter
        self._scripts, self._script_session = scripts, scripts.calls.session
        self._context, self._served = context, context.gates.served
        self.arguments = self._arguments

    def __dealloc__(self):
        release(&self._kept_reply)
        release(&self._writes.encoded)

    # --- starting ----------------------------------------------------------------------------------

    def run_leading(self, session, waiting, Py_ssize_t room, began_ns):
        """`NativeDispatcher.run_leading` for scripts, in a share that has begun. Returns how many ran."""
        cdef Pipeline pipeline = Pipeline(literal(b""), len(waiting))
        cdef int count = pipeline.left
        self._dispatcher.begin()
        self._dispatcher.begin_client(session, room)
        while self._run(session, &pipeline, waiting, began_ns + SHARE_NS) == FINISHED:
            pass
        self._dispatcher.end_client()
        self._dispatcher.end()
        return count - pipeline.left

    cdef Progress run(self, session, Pipeline* pipeline) except RAISED:
        """Run and remove leading scripts of the dispatcher's client. The batch must be empty."""
        return self._run(session, pipeline, None, INT64_MAX)

    cdef Progress _run(self, session, Pipeline* pipeline, waiting, int64_t until_ns) except RAISED:
        self._pipeline, self._waiting, self._until_ns = pipeline[0], waiting, until_ns
        try:
            if not self._start_next(session, True):
                return NOT_STARTED
            reply = self._execute_all(False) if load(self._script, IS_BOUNDED) else self._execute_in_worker()
        except Exception as error:
            if self._handed_over is None:
                raise
            reply = self._runner.failed(self._handed_over[0], error)
        finally:
            pipeline[0] = self._pipeline
            self._pipeline.left, self._waiting = 0, None
        if reply is ENCODED:
            return FINISHED
        entry, argv, started_ns = self._handed_over
        self._handed_over = None
        ended_ns = self._scripts.suspension.finish_call(session, entry, argv, reply, started_ns)
        self._dispatcher.is_share_over = ended_ns - started_ns > SHARE_NS
        return HANDED_OVER

    cdef bint _start_next(self, session, bint may_be_long) except -1:
        """If the next command can start here, remove it from the pipeline and make it the running script."""
        cdef Slice unread = self._pipeline.unread
        self._started_ns = self._dispatcher.timing.started_ns
        if not self._pipeline.left or self._dispatcher.is_share_over or self._started_ns > self._until_ns:
            return False
        argv = take_command(&unread) if self._waiting is None else <list?>self._waiting[0]
        if argv is None or not self._start(session, argv, may_be_long):
            return False
        self._pipeline = Pipeline(unread, self._pipeline.left - 1)
        if self._waiting is not None:
            self._waiting.popleft()
        return True

    cdef bint _start(self, session, list argv, bint may_be_long) except -1:
        cdef NativeDispatcher dispatcher = self._dispatcher
        self._request_bytes = _request_bytes(argv)
        if self._request_bytes > MAX_REQUEST_BYTES or dispatcher.is_over_limit():
            return False
        command = dispatcher.commands.find(slice_of(argv[0]))
        if command is None or command.kind != SCRIPT or load(session, DEBUGS_SCRIPTS):
            return False
        self._is_read_only = not command.is_write
        if not dispatcher.checks.is_open(command):
            return False
        if not self._take_arguments(argv) or not self._check_slots(command):
            return False
        if not dispatcher.checks.allows_keys(command, self._arguments, self.key_count):
            return False
        script = self._find(command, argv[1])
        if script is None or not load(script, INTERPRETER).has_bridge:
            return False
        if not (may_be_long or load(script, IS_BOUNDED)):
            return False
        self._flags = load(script, FLAGS)
        if self._flags & NO_CLUSTER and self._served is not None:
            return False
        if self._is_read_only and not self._flags & (COMPATIBLE | NO_WRITES):
            return False
        if self._spans_slots:
            self._context.statistics.cross_slot_calls[command.entry.spec.full_name] += 1
        self._caller, self._script, self._command, self._argv = session, script, command, argv
        self.is_open, self.resp = True, load(session, RESP)
        return True

    cdef bint _take_arguments(self, list argv) except -1:
        cdef Py_ssize_t index, count = len(argv) - FIRST_KEY
        cdef int64_t key_count
        if not 0 <= count <= MAX_BATCH_ARGUMENTS or not parse_integer(slice_of(argv[2]), &key_count):
            return False
        for index in range(count):
            self._arguments[index] = slice_of(argv[FIRST_KEY + index])
        self.key_count, self.argument_count = key_count, count
        return 0 <= key_count <= count

    cdef bint _check_slots(self, Command command) except -1:
        """Set `_slot` and `_spans_slots`. Returns whether the declared keys may be used here."""
        cdef int index
        self._slot, self._spans_slots = NO_SLOT, False
        if self._served is None or not self.key_count:
            return True
        self._slot = slot_of(self._arguments[0])
        for index in range(1, self.key_count):
            if slot_of(self._arguments[index]) != self._slot:
                self._spans_slots = True
                break
        if self._spans_slots and not self._context.gates.serves_any_slot:
            return False
        return self._dispatcher.checks._serves(command, self._slot)

    cdef object _find(self, Command command, bytes name):
        """The script or function, or None if it is unknown or has to be compiled first."""
        if command.name.startswith(b"fcall"):
            functions = self._scripts.functions
            return functions.find(name) if functions.is_current else None
        cache = self._scripts.cache
        script = cache.by_digest.get(name) if command.name.startswith(b"evalsha") else cache.of_body(name)
        if script is not None and load(script, NAME) in cache.from_eval:
            cache.use(script)
        return script

    # --- running -----------------------------------------------------------------------------------

    cdef object _execute_in_worker(self):
        """`Suspension.run` for `_execute_all`. One switch serves a whole pipeline."""
        caller = self._caller
        if self._switch is None:
            self._switch, self._body = self._scripts.suspension.worker.switch, (<object>self)._execute_all
        outcome = self._switch(self._body, True)
        if outcome is ENCODED:
            return outcome
        return self._scripts.suspension.settle(caller, outcome, self._started_ns)

    cpdef object _execute_all(self, bint is_in_worker):
        """`_execute` the running script and those that follow, until one is handed over."""
        caller = self._caller
        while (reply := self._execute()) is ENCODED:
            self._finish()
            if not self._start_next(caller, is_in_worker):
                break
        return reply

    cdef object _execute(self):
        """Return ENCODED, or hand over and return or raise the reply."""
        script, caller, reply = self._script, self._caller, None
        try:
            try:
                result = load(script, COMPILED)()
            except Exception as error:
                raise script.interpreter.explain(script.name, error) from None
            if self.has_result:
                reply = ENCODED
            else:
                self.hand_over()
                reply = script.interpreter.to_reply(script.name, result)
            return reply
        finally:
            if reply is not ENCODED:
                self.hand_over()
                self._scripts.leave(caller)

    cdef bint run_command(self, const Slice* argv, int argc, Slice* reply) except -1:
        cdef NativeDispatcher dispatcher = self._dispatcher
        if argc == 1 and is_keyword(argv[0], b"time"):
            return self._tell_time(argv, reply)
        cdef Request* request = self._check(argv, argc)
        if request is NULL or not self._may_call(<Command>request.command, request.slot):
            return False
        cdef Progress progress = FINISHED
        try:
            progress = dispatcher.run_nested(self._script_session, request, reply, &self._writes)
        except Exception as error:  # the script could catch it, and go on without the write's record
            self._runner.stop((<Command>request.command).entry, error)
        if (<Command>request.command).changes_data:
            self._wrote = True
            self.written_bytes += request.encoded.size
        if progress == MUST_HAND_OVER:
            self._kept_reply.size = 0
            append(&self._kept_reply, reply[0])
            reply[0] = contents(&self._kept_reply)
            self.hand_over()
        return True

    cdef Request* _check(self, const Slice* argv, int argc) except? NULL:
        """Check a command like a client's. The result borrows from `argv`, or is NULL."""
        cdef Batch* batch = &self._dispatcher.batch  # it is empty
        cdef Py_ssize_t index, size = header_bytes(argc)
        command = self._dispatcher.commands.find(argv[0])
        for index in range(argc):
            batch.arguments[index] = argv[index]
            size += header_bytes(argv[index].size) + argv[index].size + 2
        if command is None or not self._dispatcher.add(command, argc, Slice(NULL, size)):
            return NULL
        batch.count = batch.arguments_used = 0
        return batch.requests

    cdef bint _tell_time(self, const Slice* argv, Slice* reply) except -1:
        """TIME, which stands still during a script."""
        cdef NativeDispatcher dispatcher = self._dispatcher
        command = dispatcher.commands.find(argv[0])
        if command is None or dispatcher.timing.slow_after_ns == 0:  # Python writes the slow log
            return False
        if command.entry.spec.name != "TIME" or dispatcher.checks.check(command, argv, 1) == REFUSED:
            return False
        self._time_us = self._time_us or self._context.keyspace.unix_us()
        self._kept_reply.size = 0
        write_array(&self._kept_reply, 2)
        write_bulk_integer(&self._kept_reply, self._time_us // 1_000_000)
        write_bulk_integer(&self._kept_reply, self._time_us % 1_000_000)
        reply[0] = contents(&self._kept_reply)
        dispatcher.commands.count(command, 1, 0)
        return True

    cdef bint _may_call(self, Command command, int slot) except -1:
        """Apply the script's flags. If it declares no keys, the first one that it uses sets its slot."""
        if not command.runs_in_scripts:
            return False
        if command.is_write and (self._is_read_only or self._flags & NO_WRITES):
            return False
        if self._served is None or not command.has_keys:
            return True
        if self._slot == NO_SLOT:
            self._slot = slot
        if self._spans_slots or (self._slot == slot and not self._dispatcher.checks.spans_slots):
            return True
        name = "fcall" if self._script.is_function else "eval"
        self._spans_slots = self._caller.may_cross_slots(name) or self._flags & MAY_CROSS_SLOTS != 0
        return self._spans_slots

    # --- ending ------------------------------------------------------------------------------------

    cdef int _finish(self) except -1:
        """Reply, propagate, count and serve blocked clients."""
        cdef NativeDispatcher dispatcher = self._dispatcher
        cdef Usage usage = Usage(0, self._request_bytes, self.result.size, 0)
        try:
            append(dispatcher.replies(), contents(&self.result))
            usage.nanoseconds = dispatcher.finish_unit(self._command, &self._writes)
            if <int64_t>usage.nanoseconds >= dispatcher.timing.slow_after_ns:
                entry = self._command.entry
                self._runner.timer.record_slow(self._caller, entry, self._argv, usage.nanoseconds // 1000)
            if self._meter.is_on:
                if self.key_count and self._slot != NO_SLOT:
                    charge(self._meter, self._slot, usage)
                if is_sample(self._meter):
                    keys = self._argv[FIRST_KEY : FIRST_KEY + self.key_count]
                    self._meter.add_sample(self._caller.db, keys, usage)
        finally:
            self._forget()
        dispatcher.serve_blocked()

    @property
    def started_ns(self):
        return None if self._caller is None else self._started_ns

    def hand_over(self):
        if self.error is not None:
            error, self.error = self.error, None
            raise error
        if self._caller is None:
            return
        entry = self._command.entry
        try:
            self._hand_over(self._caller)
        except Exception as failure:  # the script could catch it, and go on without its earlier writes
            self._runner.stop(entry, failure)

    cdef int _hand_over(self, caller) except -1:
        self._dispatcher.end_client()
        self._dispatcher.end()
        self._handed_over = self._command.entry, self._argv, self._started_ns
        caller.last_entry = self._command.entry
        arguments = self._argv[FIRST_KEY:]
        run = ScriptRun(self._script, caller, self.key_count, arguments, self._is_read_only, self._started_ns)
        self._scripts.enter(run)
        run.wrote, run.slot = self._wrote, None if self._slot == NO_SLOT else self._slot
        run.spans_slots, caller.time_us = self._spans_slots, self._time_us or None
        writes, _ = parse_leading(to_bytes(writes_of(&self._writes)))
        self._runner.propagation.operations[:0] = [(caller.db.index, argv) for argv in writes]
        self._forget()

    cdef void _forget(self) noexcept:
        self._caller = self._script = self._argv = None
        self.result.size = self._time_us = 0
        self.is_open = self.has_result = self._wrote = False
        trim(&self.result)
        clear_unit(&self._writes)


cdef Py_ssize_t _request_bytes(list argv) except -1:
    """The size of a command in RESP. An argument of another type than `bytes` makes it too large."""
    cdef Py_ssize_t length, size = header_bytes(len(argv))
    for argument in argv:
        length = len(<bytes>argument) if type(argument) is bytes else <Py_ssize_t>MAX_REQUEST_BYTES
        size += header_bytes(length) + length + 2
    return size
