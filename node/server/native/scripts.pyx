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
from cpython.ref cimport Py_INCREF
from cpython.tuple cimport PyTuple_New, PyTuple_SET_ITEM
from libc.stdint cimport INT64_MAX

from shoal.node.commands.native.call cimport MAX_REPLY_BYTES
from shoal.node.dataset.native.slots cimport slot_of
from shoal.node.resp.native.buffer cimport (
    append, contents, literal, parse_integer, release, slice_of, to_bytes,
)
from shoal.node.resp.native.parser cimport take_command
from shoal.node.scripting.native.conversion cimport encode_arguments, to_lua, write_result
from shoal.node.server.native.attributes cimport Attribute, attribute, load
from shoal.node.server.native.commands cimport READS_OPEN, SCRIPT
from shoal.node.server.native.dispatch cimport (
    FINISHED, HANDED_OVER, MAX_BATCH_ARGUMENTS, MAX_REQUEST_BYTES, MUST_HAND_OVER, NOT_STARTED,
)
from shoal.node.server.native.meter cimport Usage, charge, header_bytes, is_sample
from shoal.node.server.native.requests cimport NO_SLOT, Request, clear_unit, trim, writes_of

from shoal.node.resp.native.parser import parse_leading
from shoal.node.scripting import conversion
from shoal.node.scripting.shebang import ScriptFlag
from shoal.node.server.state import command_entry
from shoal.node.server.monitoring.command_timing import SHARE_NS
from shoal.node.server.scripting.runs import Runnable, ScriptRun
from shoal.node.server.state.session import Session

cdef Attribute RESP = attribute(Session, "resp")
cdef Attribute DEBUGS_SCRIPTS = attribute(Session, "debugs_scripts")
cdef Attribute NAME = attribute(Runnable, "name")
cdef Attribute FLAGS = attribute(Runnable, "flags")
cdef Attribute COMPILED = attribute(Runnable, "compiled")
cdef Attribute IS_BOUNDED = attribute(Runnable, "is_bounded")

cdef char SERVED = command_entry.SERVED
cdef Py_ssize_t ARGUMENTS_MAX = conversion.ARGUMENTS_MAX
cdef int NO_WRITES = ScriptFlag.NO_WRITES, NO_CLUSTER = ScriptFlag.NO_CLUSTER
cdef int MAY_CROSS_SLOTS = ScriptFlag.COMPATIBLE | ScriptFlag.ALLOW_CROSS_SLOT_KEYS
cdef object ENCODED = object()  # stands for the reply that is in the buffer

cdef enum:
    FIRST_KEY = 3


@cython.final
cdef class NativeScripts:
    """The compiled counterpart of `Scripts.run` and `ScriptCalls.call`. It implements `CompiledScripts`."""

    def __cinit__(self, context, NativeDispatcher dispatcher not None, runner, scripts):
        self._dispatcher, self._runner, self._meter = dispatcher, runner, <Meter?>runner.timer.meter
        self._scripts, self._script_session = scripts, scripts.calls.session
        self._served = context.gates.served

    def __dealloc__(self):
        release(&self._reply)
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
        self._request_bytes = _request_bytes(argv)
        if self._request_bytes > MAX_REQUEST_BYTES or not self._dispatcher.is_fully_open():
            return False
        command = self._dispatcher.commands.find(slice_of(argv[0]))
        if command is None or command.kind != SCRIPT:
            return False
        if load(session, DEBUGS_SCRIPTS) or not self._check_keys(argv):
            return False
        if not self._is_permitted(command, argv):
            return False
        script = self._find(command, argv[1])
        if script is None or not (may_be_long or load(script, IS_BOUNDED)):
            return False
        self._flags = load(script, FLAGS)
        if self._flags & NO_CLUSTER and self._served is not None:
            return False
        self._caller, self._script, self._command, self._argv = session, script, command, argv
        return True

    cdef bint _check_keys(self, list argv) except -1:
        """Set `_key_count` and `_slot`. Returns whether the keys are in one slot that is served here."""
        cdef Py_ssize_t position, count = len(argv) - FIRST_KEY
        if not 0 <= count <= ARGUMENTS_MAX or not parse_integer(slice_of(argv[2]), &self._key_count):
            return False
        if not 0 <= self._key_count <= count:
            return False
        self._slot = NO_SLOT
        if self._served is None or not self._key_count:
            return True
        self._slot = slot_of(slice_of(argv[FIRST_KEY]))
        for position in range(FIRST_KEY + 1, FIRST_KEY + self._key_count):
            if slot_of(slice_of(argv[position])) != self._slot:
                return False
        return self._served[self._slot] == SERVED

    cdef bint _is_permitted(self, Command command, list argv) except -1:
        cdef Slice* keys = self._dispatcher.batch.arguments  # the batch is empty
        cdef Py_ssize_t index
        if self._key_count > MAX_BATCH_ARGUMENTS:
            return False
        for index in range(self._key_count):
            keys[index] = slice_of(<bytes?>argv[FIRST_KEY + index])
        return self._dispatcher.checks.allows_keys(command, keys, self._key_count)

    cdef object _find(self, Command command, bytes name):
        """The script or function, or None if it is unknown or has to be compiled first."""
        if command.name == b"fcall":
            functions = self._scripts.functions
            return functions.find(name) if functions.is_current else None
        cache = self._scripts.cache
        script = cache.of_body(name) if command.name == b"eval" else cache.by_digest.get(name)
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
        cdef int resp = load(caller, RESP)
        try:
            try:
                result = load(script, COMPILED)(*_lua_arguments(self._key_count, self._argv))
            except Exception as error:
                raise script.interpreter.explain(script.name, error) from None
            if self._caller is caller and write_result(&self._reply, result, resp, MAX_REPLY_BYTES):
                reply = ENCODED
            else:
                self.hand_over()
                reply = script.interpreter.to_reply(script.name, result)
            return reply
        finally:
            if reply is not ENCODED:
                self.hand_over()
                self._scripts.leave(caller)

    def bridge(self, interpreter):
        return Bridge(self, interpreter)

    cdef object call(self, tuple args, interpreter):
        """Run a command of the script and return its reply for Lua, or None if Python must run it."""
        cdef NativeDispatcher dispatcher = self._dispatcher
        if self._caller is None or (argv := encode_arguments(args)) is None:
            return None
        cdef Request* request = dispatcher.check_nested(argv)
        if request is NULL or not self._may_call(<Command>request.command, request.slot):
            return None
        cdef Slice reply
        cdef Progress progress = FINISHED
        try:
            progress = dispatcher.run_nested(self._script_session, request, &reply, &self._writes)
        except Exception as error:  # the script could catch it, and go on without the write's record
            self._runner.stop((<Command>request.command).entry, error)
        if (<Command>request.command).changes_data:
            self._wrote = True
            self.written_bytes += request.encoded.size
        result = to_lua(reply, interpreter)
        if progress == MUST_HAND_OVER:
            self.hand_over()
        return result

    cdef bint _may_call(self, Command command, int slot) noexcept:
        """Apply the script's flags. If it declares no keys, the first one that it uses sets its slot."""
        if not command.runs_in_scripts or (command.gate != READS_OPEN and self._flags & NO_WRITES):
            return False
        if self._served is None or not command.has_keys:
            return True
        if self._slot == NO_SLOT:
            self._slot = slot
        return self._slot == slot or self._flags & MAY_CROSS_SLOTS != 0

    # --- ending ------------------------------------------------------------------------------------

    cdef int _finish(self) except -1:
        """Reply, propagate, count and serve blocked clients."""
        cdef NativeDispatcher dispatcher = self._dispatcher
        cdef Usage usage = Usage(0, self._request_bytes, self._reply.size, 0)
        try:
            append(dispatcher.replies(), contents(&self._reply))
            usage.nanoseconds = dispatcher.finish_unit(self._command, &self._writes)
            if <int64_t>usage.nanoseconds >= dispatcher.timing.slow_after_ns:
                entry = self._command.entry
                self._runner.timer.record_slow(self._caller, entry, self._argv, usage.nanoseconds // 1000)
            if self._meter.is_on:
                if self._key_count and self._slot != NO_SLOT:
                    charge(self._meter, self._slot, usage)
                if is_sample(self._meter):
                    keys = self._argv[FIRST_KEY : FIRST_KEY + self._key_count]
                    self._meter.add_sample(self._caller.db, keys, usage)
        finally:
            self._forget()
        dispatcher.serve_blocked()

    @property
    def started_ns(self):
        return None if self._caller is None else self._started_ns

    def hand_over(self):
        if self._caller is None:
            return
        entry = self._command.entry
        try:
            self._hand_over(self._caller)
        except Exception as error:  # the script could catch it, and go on without its earlier writes
            self._runner.stop(entry, error)

    cdef int _hand_over(self, caller) except -1:
        self._dispatcher.end_client()
        self._dispatcher.end()
        self._handed_over = self._command.entry, self._argv, self._started_ns
        caller.last_entry = self._command.entry
        arguments = self._argv[FIRST_KEY:]
        run = ScriptRun(self._script, caller, self._key_count, arguments, False, self._started_ns)
        self._scripts.enter(run)
        run.wrote, run.slot = self._wrote, None if self._slot == NO_SLOT else self._slot
        writes, _ = parse_leading(to_bytes(writes_of(&self._writes)))
        self._runner.propagation.operations[:0] = [(caller.db.index, argv) for argv in writes]
        self._forget()

    cdef void _forget(self) noexcept:
        self._caller = self._script = self._argv = None
        self._reply.size = 0
        self._wrote = False
        trim(&self._reply)
        clear_unit(&self._writes)


@cython.final
cdef class Bridge:
    """The function behind `redis.call` in one interpreter."""

    cdef NativeScripts _scripts
    cdef object _interpreter

    def __cinit__(self, NativeScripts scripts not None, interpreter):
        self._scripts, self._interpreter = scripts, interpreter

    def __call__(self, *args):
        reply = self._scripts.call(args, self._interpreter)
        return self._interpreter.call(*args) if reply is None else reply


cdef tuple _lua_arguments(key_count, list argv):
    """`(key_count, None, *argv[FIRST_KEY:])`, as `Interpreter.run` passes them, without temporary lists."""
    cdef tuple args = PyTuple_New(len(argv) - 1)
    cdef Py_ssize_t index
    for index in range(len(args)):
        value = key_count if index == 0 else None if index == 1 else argv[index + 1]
        Py_INCREF(value)
        PyTuple_SET_ITEM(args, index, value)
    return args


cdef Py_ssize_t _request_bytes(list argv) except -1:
    """The size of a command in RESP. An argument of another type than `bytes` makes it too large."""
    cdef Py_ssize_t length, size = header_bytes(len(argv))
    for argument in argv:
        length = len(<bytes>argument) if type(argument) is bytes else <Py_ssize_t>MAX_REQUEST_BYTES
        size += header_bytes(length) + length + 2
    return size
