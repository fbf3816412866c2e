"""Runs and propagates the commands that use nothing but keys. The reference is `server/runner.py`.

Reading a Python attribute costs a good part of a compiled GET. But such a command changes no gate and no
setting. So `begin` reads the server's state once, and `end` publishes the counters. In between, no other code
may change that state or read those counters. The calls nest like this:

    begin
        begin_client
            add, add, ..., run_batch
        end_client
    end
"""

cimport cython

from shoal.node.commands.native.call cimport DECLINED
from shoal.node.dataset.native cimport key_entry
from shoal.node.dataset.native.hash_index cimport prefetch_memory
from shoal.node.dataset.native.key_table cimport Place, locate
from shoal.node.dataset.native.slots cimport slot_of
from shoal.node.resp.native.buffer cimport append, contents, literal, release, slice_of, to_bytes
from shoal.node.resp.native.replies cimport write_reply
from shoal.node.resp.native.writer cimport write_array, write_bulk, write_header
from shoal.node.server.native.attributes cimport Attribute, attribute, load, store
from shoal.node.server.native.commands cimport HANDLER
from shoal.node.server.native.meter cimport header_bytes
from shoal.node.server.native.python_handlers cimport IN_CALL, IN_PYTHON
from shoal.node.server.native.requests cimport (
    REFUSED, add_writes, append_unit, arguments_of, clear_unit, trim,
)

from shoal.node.resp.writer import encode
from shoal.node.server.state.session import Session

cdef Attribute DB = attribute(Session, "db")
cdef Attribute RESP = attribute(Session, "resp")
cdef Attribute TRACKER = attribute(Session, "_tracker")
cdef Attribute BLOCKED = attribute(Session, "blocked")
cdef Attribute CLOSING = attribute(Session, "closing")
cdef Attribute IN_EXEC = attribute(Session, "in_exec")
cdef Attribute LAST_ENTRY = attribute(Session, "last_entry")
cdef Attribute OUT = attribute(Session, "out")
cdef Attribute OUT_BYTES = attribute(Session, "out_bytes")

cdef enum:
    MIN_SHARED_TIMING_NS = 1_000_000  # with a lower threshold for slow commands, each call is timed
    MAX_COPIED_REPLY_BYTES = 16 * 1024


@cython.final
cdef class NativeDispatcher:
    def __cinit__(self, context, table, runner, acl):
        self._keyspace, self._outgoing = context.keyspace, context.outgoing
        self._runner, self._propagation = runner, runner.propagation
        self._tracking, self._ready_keys = runner.replies.tracking, runner.ready_keys
        self.commands = Commands(table, context.statistics)
        self.checks = Checks(context.gates, acl, self.commands)
        self.timing = Timing(runner.timer, self.commands)
        self._call, self._python = NativeCall(), PythonHandlers(context.keyspace, runner)
        self._writers = []

    def __dealloc__(self):
        release(&self._writes)
        release(&self._unit.encoded)

    # --- commands that Python has parsed -----------------------------------------------------------

    def run_leading(self, session, waiting, Py_ssize_t room):
        """Run and remove the leading commands of a client, or of a replay outside MULTI.

        Stops once the replies exceed `room` bytes or the client's share of the turn is over. Returns the
        size of the commands in RESP.
        """
        self.begin(session.is_primary_link)
        self.begin_client(session, room)
        size = self._run_parsed(waiting)
        if not session.takes_replies:
            self._call.reply.size = 0
        self.end_client()
        self.end()
        return size

    cdef Py_ssize_t _run_parsed(self, waiting) except -1:
        cdef Py_ssize_t size = 0
        cdef int index, added, done
        while True:
            for argv in waiting:
                if not self.add_parsed(argv):
                    break
            added = self.batch.count
            done = self.run_batch()
            for index in range(done):
                size += self.batch.requests[index].encoded.size
                waiting.popleft()
            if not 0 < done == added or self.is_share_over:
                return size

    cdef bint add_parsed(self, list argv) except -1:
        """`add` a command that borrows its arguments from `argv`."""
        cdef Slice* arguments = self.batch.arguments + self.batch.arguments_used
        cdef Py_ssize_t index, size = header_bytes(len(argv))
        if not 0 < len(argv) <= MAX_BATCH_ARGUMENTS - self.batch.arguments_used:
            return False
        for index, argument in enumerate(argv):
            if type(argument) is not bytes:
                return False
            arguments[index] = slice_of(<bytes>argument)
            size += header_bytes(arguments[index].size) + arguments[index].size + 2
        command = self.commands.find(arguments[0])
        return command is not None and self.add(command, len(argv), Slice(NULL, size))

    # --- starting ----------------------------------------------------------------------------------

    cdef int begin(self, bint is_replay=False) except -1:
        self._is_replay = is_replay
        self.checks.begin(is_replay)
        self.timing.begin(is_replay)

    cdef int set_clocks(self, now_ms, steady_ms) except -1:
        """Advance the keyspace's clocks. They are the only state that may change before `end`."""
        self._keyspace.now_ms, self._keyspace.steady_ms = now_ms, steady_ms
        self._call.now_ms, self._call.steady_ms = now_ms, steady_ms

    cdef int begin_client(self, session, Py_ssize_t room) except -1:
        if load(session, DB) is not self._call.db:
            self._leave_database()
            self._call.begin(session)
        self._session, self._room, self._call.resp = session, room, load(session, RESP)
        self._tracker, self._tracks_reads = load(session, TRACKER), False
        if self._tracker is not None:
            self._tracking.running, self._tracks_reads = session, self._tracker.remembers
        self.checks.begin_client(session)
        self.timing.begin_client()
        self.is_share_over, self._recorded_bytes = False, self._writes.size

    cdef bint add(self, Command command, Py_ssize_t argc, Slice encoded) except -1:
        """Add a command whose arguments follow those of the batch. Returns False if it cannot join."""
        cdef const Slice* argv = self.batch.arguments + self.batch.arguments_used
        if self.batch.count == MAX_BATCH_COMMANDS or encoded.size > MAX_REQUEST_BYTES:
            return False
        command = self.commands.resolve(command, argv, argc) if command.kind != HANDLER else command
        cdef int slot = self.checks.check(command, argv, argc) if command.kind == HANDLER else REFUSED
        if slot == REFUSED:
            return False
        if self.timing.meter.rows is not NULL and slot >= 0:
            prefetch_memory(self.timing.meter.rows + slot)
        cdef Request* request = &self.batch.requests[self.batch.count]
        request.command, request.argv, request.argc, request.slot = <void*>command, argv, argc, slot
        request.encoded, request.spans_slots = encoded, self.checks.spans_slots
        self.batch.count += 1
        self.batch.arguments_used += argc
        return True

    # --- running -----------------------------------------------------------------------------------

    cdef int run_batch(self) except -1:
        """Empty the batch. Returns how many commands ran before one could not, or the share was over."""
        cdef Request* requests = self.batch.requests
        cdef int count = self.batch.count, done = 0, timed = 0
        cdef void* command
        cdef bint is_repeated, is_indexed, times_each = self.timing.slow_after_ns < MIN_SHARED_TIMING_NS
        if count > 1:
            self.prefetch(requests, count)
        self.batch.count = self.batch.arguments_used = 0
        while done < count and not self.is_share_over and self._has_room(&requests[done]):
            if self._run(self._session, &requests[done], NULL) == NOT_STARTED:
                break
            (<Command>requests[done].command).cross_slot_calls += requests[done].spans_slots
            if self._tracker is not None:
                self._track(&requests[done])
            done += 1
            is_indexed = len(self._call.to_index) > 0
            if is_indexed:  # this can take far longer than the command, so it counts for the share
                self._call.publish()
            self.is_share_over |= self._call.reply.size > self._room
            command = requests[timed].command
            is_repeated = done < count and requests[done].command == command and not is_indexed
            if times_each or self._ready_keys or not (is_repeated and (<Command>command).is_quick):
                self._time(&requests[done - 1], done - timed)
                timed = done
                self.serve_blocked()
        if timed < done:
            self._time(&requests[done - 1], done - timed)
        return done

    cdef void prefetch(self, const Request* requests, int count) noexcept:
        """Prefetch the first keys of up to a batch of requests."""
        cdef Slice[MAX_BATCH_COMMANDS] keys
        cdef int[MAX_BATCH_COMMANDS] slots
        cdef int index, found = 0
        cdef const Request* request
        for index in range(count):
            request = requests + index
            if (<Command>request.command).first_key:
                keys[found] = request.argv[(<Command>request.command).first_key]
                slots[found] = request.slot
                found += 1
        self._call.prefetch(keys, slots, found)

    cdef void prefetch_keys(self, const Slice* keys, int count) noexcept:
        """Prefetch up to a batch of keys for the next clients. They probably use the last one's database."""
        cdef int[MAX_BATCH_COMMANDS] slots
        cdef int index
        if self._call.db is None:
            return
        for index in range(count):
            slots[index] = slot_of(keys[index])
            if self.timing.meter.rows is not NULL:
                prefetch_memory(self.timing.meter.rows + slots[index])
        self._call.prefetch(keys, slots, count)

    cdef bint _has_room(self, const Request* request) noexcept:
        """If not, Python evicts keys before it runs the command."""
        return not (self.is_over_limit() and (<Command>request.command).may_grow)

    cdef Progress _run(self, session, Request* request, Unit* unit) except RAISED:
        """Call the compiled handler, or else the one in Python. `unit` is NULL for the outermost command."""
        cdef NativeCall call = self._call
        cdef Command command = <Command>request.command
        cdef Py_ssize_t replied = call.reply.size
        cdef int64_t changes = call.changes
        cdef bint is_done = True
        call.argv, call.argc, call.slot = request.argv, request.argc, request.slot
        call.propagated.size, call.more_propagated, call.has_uncounted_change = 0, 0, False
        try:
            is_done = command.run is not NULL and command.run(call) != DECLINED
            if is_done:
                call.recount()
        except Exception as error:
            call.reply.size, call.propagated.size, call.more_propagated = replied, 0, 0
            reply = encode(self._runner.failed(command.entry, error), call.resp)
            append(&call.reply, slice_of(reply))
        if not is_done:
            call.reply.size, call.propagated.size, call.more_propagated = replied, 0, 0
            return NOT_STARTED if self._is_replay else self._run_in_python(session, request, unit)
        request.reply_bytes = call.reply.size - replied
        if call.is_propagating and call.changes != changes:
            self._record(request, unit)
        if unit is not NULL and call.to_index:
            call.publish()
        return FINISHED

    cdef Progress _run_in_python(self, session, Request* request, Unit* unit) except RAISED:
        cdef bint is_queued = unit is not NULL and session is self._session
        if session is not self._session:
            session.act_for(self._session)
        if is_queued:
            store(session, IN_EXEC, True)
        self.has_called_python = True
        writes = self._python.run(self._call, session, request)
        if is_queued:
            store(session, IN_EXEC, False)
        reply, self._python.reply = self._python.reply, None
        self._reply(reply, request, unit is NULL)
        if writes == IN_CALL:
            self._record(request, unit)
        elif writes == IN_PYTHON:
            if unit is not NULL:
                return MUST_HAND_OVER
            self._propagation.propagate_recorded(session, (<Command>request.command).entry)
        if (blocked := load(session, BLOCKED)) is not None:
            blocked.argv = arguments_of(request.argv, request.argc)
        self.is_share_over |= blocked is not None or load(self._session, CLOSING)
        return FINISHED

    cdef int _reply(self, reply, Request* request, bint is_outermost) except -1:
        """Encode what a Python handler has returned. A long string is sent without a copy."""
        cdef Buffer* replies = &self._call.reply
        cdef Py_ssize_t replied = replies.size
        if is_outermost and type(reply) is bytes and len(<bytes>reply) > MAX_COPIED_REPLY_BYTES:
            write_header(replies, c'$', len(<bytes>reply))
            request.reply_bytes = replies.size - replied + len(<bytes>reply) + 2
            self._queue_replies()
            self._queue(<bytes>reply)
            append(replies, literal(b"\r\n"))
        elif write_reply(replies, reply, self._call.resp):
            request.reply_bytes = replies.size - replied
        else:
            replies.size = replied
            data = <bytes?>encode(reply, self._call.resp)
            request.reply_bytes = len(data)
            if is_outermost and len(data) > MAX_COPIED_REPLY_BYTES:
                self._queue_replies()
                self._queue(data)
            else:
                append(replies, slice_of(data))
        if is_outermost and request.reply_bytes > MAX_COPIED_REPLY_BYTES:
            argv = arguments_of(request.argv, request.argc)
            self._runner.replies.command_logs.record_reply(self._session, argv, request.reply_bytes)

    cdef int _track(self, const Request* request) except -1:
        """Remember the keys that a client with CLIENT TRACKING has read, and send its own invalidations."""
        cdef Command command = <Command>request.command
        if self._tracks_reads and command.is_read:
            if command.key_count == 1:
                self._tracking.remember(self._tracker, to_bytes(request.argv[command.first_key]))
            else:
                argv = arguments_of(request.argv, request.argc)
                self._tracking.command_ran(self._tracker, command.entry, argv)
            self.has_called_python = True
        if self._tracker.pending and load(self._session, BLOCKED) is None:
            self._queue_replies()
            self._tracking.send_pending(self._tracker)

    cdef int _time(self, const Request* last, int calls) except -1:
        """Count consecutive calls of one command. If they were slow together, the last one is logged."""
        cdef int64_t elapsed_ns = self.timing.count(<Command>last.command, calls)
        self.is_share_over |= self.timing.is_share_over()
        if self.timing.is_metered and (<Command>last.command).has_keys:
            self.timing.meter_calls(self._call.db, last + 1 - calls, calls, elapsed_ns // calls)
        if elapsed_ns >= self.timing.slow_after_ns:
            self.timing.log_if_slow(self._session, last, elapsed_ns)

    cdef int serve_blocked(self) except -1:
        """Serve the clients that are blocked on the keys which the outermost command has changed."""
        if not self._ready_keys or self._is_replay:
            return 0
        if self._tracker is not None:
            self._queue_replies()  # invalidations may follow
            self._tracking.running = None
        self._call.publish()
        self._runner.serve_blocked()
        self._call.refresh()
        if self._tracker is not None:
            self._tracking.running = self._session
        self.timing.started_ns, self.has_called_python = self.timing.now_ns(), True

    # --- scripts and transactions ------------------------------------------------------------------

    cdef bint is_over_limit(self) noexcept:
        return self._call.is_over_limit() and not self._is_replay

    cdef bint is_due(self, Slice key) noexcept:
        """Whether the key has expired, and still has to be deleted."""
        cdef Place place
        locate(&self._call.store.table, key, slot_of(key), &place)
        return place.entry is not NULL and key_entry.is_due(place.entry, self._call.now_ms)

    cdef Buffer* replies(self) noexcept:
        """What the client has been answered since `begin_client`."""
        return &self._call.reply

    cdef Request* check_nested(self, list argv) except? NULL:
        """Check a script's command like a client's. The result borrows from `argv`, or is NULL."""
        if not self.add_parsed(argv):
            return NULL
        self.batch.count = self.batch.arguments_used = 0
        return self.batch.requests

    cdef Progress run_nested(self, session, Request* request, Slice* reply, Unit* unit) except RAISED:
        """Run a script's command. `reply` is in RESP2, and valid until the next command.

        The command is not metered, because the script as a whole is.
        """
        cdef NativeCall call = self._call
        cdef Py_ssize_t replied = call.reply.size
        cdef int64_t began_ns = self.timing.now_ns()
        cdef int resp = call.resp
        call.resp = 2
        try:
            progress = self._run(session, request, unit)
        finally:
            call.resp, call.reply.size = resp, replied
        reply[0] = Slice(call.reply.data + replied, request.reply_bytes)
        cdef int64_t elapsed_ns = self.timing.now_ns() - began_ns
        self.commands.count(<Command>request.command, 1, elapsed_ns)
        self.timing.log_if_slow(session, request, elapsed_ns)
        return progress

    cdef Progress run_queued(self, Request* request, Unit* unit) except RAISED:
        """Run a command of a transaction. `charge_queued` meters it."""
        progress = self._run(self._session, request, unit)
        if progress != NOT_STARTED:
            request.nanoseconds = self.timing.count(<Command>request.command, 1)
            self.timing.log_if_slow(self._session, request, request.nanoseconds)
        return progress

    cdef int finish_own(self, const Request* request) except -1:
        """Count a command without a handler, whose reply is in `replies`."""
        self._time(request, 1)
        self.is_share_over |= self._call.reply.size > self._room

    cdef int64_t finish_unit(self, Command command, const Unit* unit) except? -1:
        """Take the writes of a script or of EXEC, whose reply is in `replies`. Returns how long it ran."""
        append_unit(&self._writes, unit)
        cdef int64_t elapsed_ns = self.timing.count(command, 1)
        self.is_share_over |= self._call.reply.size > self._room or self.timing.is_share_over()
        return elapsed_ns

    cdef int charge_queued(self, Request* queued, int count, Py_ssize_t reply_bytes) except -1:
        """The commands with keys share the size of EXEC's reply."""
        cdef int index, sharing = 0
        if not self.timing.is_metered:
            return 0
        for index in range(count):
            sharing += (<Command>queued[index].command).has_keys
        cdef Py_ssize_t remainder = reply_bytes % max(sharing, 1)
        for index in range(count):
            if (<Command>queued[index].command).has_keys:
                queued[index].reply_bytes, remainder = reply_bytes // sharing + remainder, 0
                self.timing.meter_calls(self._call.db, queued + index, 1, queued[index].nanoseconds)

    # --- what follows ------------------------------------------------------------------------------

    cdef int _record(self, const Request* request, Unit* unit) except -1:
        cdef NativeCall call = self._call
        cdef Slice writes = contents(&call.propagated) if call.propagated.size else request.encoded
        cdef int index
        if writes.data is NULL:
            write_array(&call.propagated, request.argc)
            for index in range(request.argc):
                write_bulk(&call.propagated, request.argv[index])
            writes = contents(&call.propagated)
        if unit is not NULL:
            return add_writes(unit, writes, 1 + call.more_propagated)
        if not call.more_propagated:
            return append(&self._writes, writes)
        add_writes(&self._unit, writes, 1 + call.more_propagated)
        append_unit(&self._writes, &self._unit)
        clear_unit(&self._unit)

    cdef int end_client(self) except -1:
        """Queue the client's replies. The caller checks its output limits."""
        session = self._session
        if session is None:  # a script or a transaction was handed over
            return 0
        if self.timing.last_command is not None:
            store(session, LAST_ENTRY, self.timing.last_command.entry)
            self.timing.last_command = None
        if self._writes.size > self._recorded_bytes:
            self._writers.append(session)
        if self._tracker is not None:
            self._tracker = self._tracking.running = None
        self._queue_replies()
        self.checks.end_client()
        self._session = None

    cdef int _queue_replies(self) except -1:
        if self._call.reply.size:
            self._queue(to_bytes(contents(&self._call.reply)))
            self._call.reply.size = 0

    cdef int _queue(self, bytes data) except -1:
        session = self._session
        cdef list out = load(session, OUT)
        if not out:
            self._outgoing.append(session)
        out.append(data)
        store(session, OUT_BYTES, <Py_ssize_t>load(session, OUT_BYTES) + len(data))
        self._room -= len(data)

    cdef Slice undelivered(self) noexcept:
        return Slice(self._writes.data + self.delivered, self._writes.size - self.delivered)

    cpdef int propagate(self) except -1:
        """Send the recorded writes to the AOF and the replicas. `Propagation` calls this before it sends."""
        on_delivered, self.on_delivered = self.on_delivered, None
        if not self._writes.size:
            return 0
        if self._session is not None and self._writes.size > self._recorded_bytes:
            self._writers.append(self._session)
        delivered, rest = to_bytes(Slice(self._writes.data, self.delivered)), to_bytes(self.undelivered())
        writers, self._writers = self._writers, []
        self._writes.size = self.delivered = self._recorded_bytes = 0
        if delivered:
            on_delivered(delivered, writers)
        if rest:
            self._propagation.send_encoded(self._call.db.index, rest, writers)

    cdef int _leave_database(self) except -1:
        if self._call.db is not None:
            self.propagate()
            self._call.end()

    cdef int end(self) except -1:
        self._leave_database()
        self.commands.publish()
        trim(&self._writes)
        trim(&self._call.reply)
        trim(&self._call.propagated)
