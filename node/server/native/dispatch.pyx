"""Checks, runs, times and propagates commands that have a compiled handler.

Reading a Python attribute costs a good part of a compiled GET. But a compiled handler changes only its keys:
no gate, no setting and no other client. So `begin` reads the server's state once and folds the gates into one
flag word, and `end` publishes the counters. In between, no other code may change that state or read those
counters. The calls nest like this:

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
from shoal.node.resp.native.buffer cimport append, contents, release, slice_of, to_bytes
from shoal.node.resp.native.writer cimport write_array, write_bulk
from shoal.node.server.native.attributes cimport Attribute, attribute, load, store
from shoal.node.server.native.commands cimport HANDLER, READS_OPEN, REMOVALS_OPEN, WRITES_OPEN
from shoal.node.server.native.meter cimport Usage, charge, header_bytes, is_sample

from shoal.node.resp.writer import encode
from shoal.node.server.state import command_entry
from shoal.node.server.monitoring import command_timing
from shoal.node.server.state.session import Session

cdef Attribute DB = attribute(Session, "db")
cdef Attribute RESP = attribute(Session, "resp")
cdef Attribute USER = attribute(Session, "_user")
cdef Attribute RESTRICTED = attribute(Session, "restricted")
cdef Attribute READONLY = attribute(Session, "_readonly")
cdef Attribute LAST_ENTRY = attribute(Session, "last_entry")
cdef Attribute OUT = attribute(Session, "out")
cdef Attribute OUT_BYTES = attribute(Session, "out_bytes")

cdef char SERVED = command_entry.SERVED, SERVED_IF_READONLY = command_entry.SERVED_IF_READONLY
cdef int ANY_SLOT = command_entry.ANY_SLOT
cdef int64_t SHARE_NS = command_timing.SHARE_NS
cdef int64_t MIN_SHARED_TIMING_NS = command_timing.MIN_SHARED_TIMING_NS


@cython.final
cdef class NativeDispatcher:
    """The compiled counterpart of the fast path in `server/dispatch.py`."""

    def __cinit__(self, context, table, runner, acl):
        self._keyspace, self._gates, self._outgoing = context.keyspace, context.gates, context.outgoing
        self._runner, self._timer, self._propagation = runner, runner.timer, runner.propagation
        self.commands, self._acl = Commands(table), acl
        self._call, self._meter = NativeCall(), <Meter?>runner.timer.meter
        self._writers = []

    def __dealloc__(self):
        release(&self._writes)

    # --- commands that Python has parsed -----------------------------------------------------------

    def run_leading(self, session, waiting, Py_ssize_t room):
        """Run and remove the leading commands of a plain client, or of a replay outside MULTI.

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
                if not self._add_parsed(argv):
                    break
            added = self.batch.count
            done = self.run_batch()
            for index in range(done):
                size += self.batch.requests[index].encoded.size
                waiting.popleft()
            if not 0 < done == added or self.is_share_over:
                return size

    cdef bint _add_parsed(self, list argv) except -1:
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

    # --- checking ----------------------------------------------------------------------------------

    cdef int begin(self, bint is_replay=False) except -1:
        """Replayed commands have passed the gates before."""
        reads, writes = (True, True) if is_replay else self._gates.open_for
        self._open = (READS_OPEN if reads else 0) | (WRITES_OPEN if writes else 0)
        if writes or self._gates.is_open_for_removals:
            self._open |= REMOVALS_OPEN
        self._is_metered, self._is_replay = self._meter.is_on and not is_replay, is_replay
        self._served = None if is_replay else self._gates.served
        self._slow_after_ns, self._clock_ns = self._timer.slow_after_ns, self._timer.clock_ns

    cdef int set_clocks(self, now_ms, steady_ms) except -1:
        """Advance the keyspace's clocks. They are the only state that may change before `end`."""
        self._keyspace.now_ms, self._keyspace.steady_ms = now_ms, steady_ms
        self._call.now_ms, self._call.steady_ms = now_ms, steady_ms

    cdef int begin_client(self, session, Py_ssize_t room) except -1:
        if load(session, DB) is not self._call.db:
            self._leave_database()
            self._call.begin(session)
        self._session, self._room, self._call.resp = session, room, load(session, RESP)
        self._permissions = self._permissions_of(load(session, USER)) if load(session, RESTRICTED) else None
        self._timed_from_ns = self._now_ns()
        self._share_ends_ns = self._timed_from_ns + SHARE_NS
        self.is_share_over, self._recorded_bytes = False, self._writes.size

    cdef Permissions _permissions_of(self, user):
        permissions = user.compiled
        if permissions is None:
            permissions = user.compiled = Permissions(user, self._acl.catalog, self.commands.all)
        return <Permissions?>permissions

    cdef int check(self, Command command, const Slice* argv, Py_ssize_t argc) except -2:
        """Check the gate, the arity, the slot and the ACL rules. Returns the slot, NO_SLOT or REFUSED."""
        cdef int slot = NO_SLOT
        cdef Py_ssize_t position, span = 0
        if not self._open & command.gate or not command.min_args <= argc <= command.max_args:
            return REFUSED
        if command.has_keys:
            argv += command.first_key
            slot, span = slot_of(argv[0]), command.key_count or argc - command.first_key
            if self._served is not None:
                if (<char*>self._served)[slot] != SERVED:
                    if command.gate != READS_OPEN or not self._is_copy_readable(slot):
                        return REFUSED
                if self._meter.rows is not NULL:
                    prefetch_memory(self._meter.rows + slot)
                position = command.key_step
                while 0 < position < span:
                    if slot_of(argv[position]) != slot:
                        return REFUSED
                    position += command.key_step
        if self._permissions is None or self._permissions.allows(command, argv, span, command.key_step or 1):
            return slot
        return REFUSED

    cdef bint _is_copy_readable(self, int slot) except -1:
        """Whether this is a replica of the slot's owner, and the client has sent READONLY."""
        return (<char*>self._served)[slot] == SERVED_IF_READONLY and load(self._session, READONLY)

    cdef bint add(self, Command command, Py_ssize_t argc, Slice encoded) except -1:
        """Add a command whose arguments follow those of the batch. Returns False if it cannot join."""
        cdef const Slice* argv = self.batch.arguments + self.batch.arguments_used
        if self.batch.count == MAX_BATCH_COMMANDS or encoded.size > MAX_REQUEST_BYTES:
            return False
        cdef int slot = self.check(command, argv, argc) if command.kind == HANDLER else REFUSED
        if slot == REFUSED:
            return False
        cdef Request* request = &self.batch.requests[self.batch.count]
        request.command, request.argv, request.argc, request.slot = <void*>command, argv, argc, slot
        request.encoded = encoded
        self.batch.count += 1
        self.batch.arguments_used += argc
        return True

    # --- running -----------------------------------------------------------------------------------

    cdef int run_batch(self) except -1:
        """Empty the batch. Returns how many commands ran before one declined or the share was over."""
        cdef Request* requests = self.batch.requests
        cdef int count = self.batch.count, done = 0, timed = 0
        cdef void* command
        cdef bint is_repeated, times_each = self._slow_after_ns < MIN_SHARED_TIMING_NS
        if count > 1:
            self.prefetch(requests, count)
        self.batch.count = self.batch.arguments_used = 0
        while done < count and not self.is_share_over and self._has_room(&requests[done]):
            if not self._run(&requests[done], &self._writes):
                break
            done += 1
            self.is_share_over = self._call.reply.size > self._room
            command = requests[timed].command
            is_repeated = done < count and requests[done].command == command
            if times_each or not (is_repeated and (<Command>command).is_quick):
                self._time(&requests[done - 1], done - timed)
                timed = done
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
            if request.command is not NULL and (<Command>request.command).has_keys:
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
            if self._meter.rows is not NULL:
                prefetch_memory(self._meter.rows + slots[index])
        self._call.prefetch(keys, slots, count)

    cdef bint _has_room(self, const Request* request) noexcept:
        """If not, Python evicts keys before it runs the command."""
        return not (self.is_over_limit() and (<Command>request.command).may_grow)

    cdef bint _run(self, Request* request, Buffer* writes) except -1:
        """Call the handler. Returns False if it declines."""
        cdef NativeCall call = self._call
        cdef Command command = <Command>request.command
        cdef Py_ssize_t replied = call.reply.size
        cdef int64_t changes = call.changes
        call.argv, call.argc, call.slot = request.argv, request.argc, request.slot
        call.propagated.size, call.has_uncounted_change = 0, False
        try:
            if command.run(call) == DECLINED:
                call.reply.size = replied
                return False
            call.recount()
        except Exception as error:
            call.reply.size, call.propagated.size = replied, 0
            reply = encode(self._runner.failed(command.entry, error), call.resp)
            append(&call.reply, slice_of(reply))
        request.reply_bytes = call.reply.size - replied
        if call.is_propagating and call.changes != changes:
            self._record(request, writes)
        return True

    cdef int64_t _now_ns(self) except? -1:
        if self.compiled_clock is NULL:
            return self._clock_ns()
        return self.compiled_clock()

    cdef int _time(self, const Request* last, int calls) except -1:
        """Count consecutive calls of one command. If they were slow together, the last one is logged."""
        cdef int64_t elapsed_ns = self._count(<Command>last.command, calls)
        if self._is_metered and self._last_command.has_keys:
            self._charge(last + 1 - calls, calls, elapsed_ns // calls)
        if elapsed_ns >= self._slow_after_ns:
            argv = arguments_of(last)
            self._timer.record_slow(self._session, self._last_command.entry, argv, elapsed_ns // 1000)

    cdef int64_t _count(self, Command command, int calls) except? -1:
        """Add the time since the client's previous command to the statistics, and return it."""
        cdef int64_t now_ns = self._now_ns(), elapsed_ns = now_ns - self._timed_from_ns
        self._last_command, self._timed_from_ns = command, now_ns
        self.is_share_over |= now_ns > self._share_ends_ns
        self.commands.count(command, calls, elapsed_ns)
        return elapsed_ns

    cdef int _charge(self, const Request* first, int calls, int64_t each_ns) except -1:
        """Count calls for their slots and keys."""
        cdef Meter meter = self._meter
        cdef Usage usage
        cdef int index
        for index in range(calls):
            usage = Usage(each_ns, first[index].encoded.size, first[index].reply_bytes, 0)
            charge(meter, first[index].slot, usage)
            if is_sample(meter):
                meter.add_sample(self._call.db, _keys(first + index), usage)
        if meter.profile is not None:
            self._timed_from_ns = self._now_ns()  # the next key must not pay for the profile

    # --- scripts -----------------------------------------------------------------------------------

    cdef bint is_fully_open(self) noexcept:
        return self._open & WRITES_OPEN and not self._call.is_over_limit()

    cdef bint allows_script(self, Command command, list argv, int first, Py_ssize_t count) except -1:
        """Check the ACL rules for a script's command and its declared keys."""
        cdef Py_ssize_t index
        if self._permissions is None:
            return True
        if count > MAX_BATCH_ARGUMENTS:
            return False
        for index in range(count):
            self.batch.arguments[index] = slice_of(<bytes?>argv[first + index])
        return self._permissions.allows(command, self.batch.arguments, count, 1)

    cdef int64_t started_ns(self) noexcept:
        """When the client's current command began."""
        return self._timed_from_ns

    cdef Request* check_nested(self, list argv) except? NULL:
        """Check a script's command like a client's. The result borrows from `argv`, or is NULL."""
        if not self._add_parsed(argv):
            return NULL
        self.batch.count = self.batch.arguments_used = 0
        return self.batch.requests

    cdef bint run_nested(self, session, Request* request, Slice* reply, Buffer* writes) except -1:
        """Run a script's command, unless it declines. `reply` is in RESP2, and valid until the next command.

        The command is not metered, because the script as a whole is.
        """
        cdef NativeCall call = self._call
        cdef Command command = <Command>request.command
        cdef Py_ssize_t replied = call.reply.size
        cdef int64_t began_ns = self._now_ns()
        cdef int resp = call.resp
        call.resp = 2
        try:
            if not self._run(request, writes):
                return False
        finally:
            call.resp, call.reply.size = resp, replied
        reply[0] = Slice(call.reply.data + replied, request.reply_bytes)
        cdef int64_t elapsed_ns = self._now_ns() - began_ns
        self.commands.count(command, 1, elapsed_ns)
        if elapsed_ns >= self._slow_after_ns:
            self._timer.record_slow(session, command.entry, arguments_of(request), elapsed_ns // 1000)
        return True

    cdef int64_t finish_script(self, Command command, list argv, Slice reply, Slice writes) except? -1:
        """Take the writes and the reply of a script, and return how long it ran."""
        append(&self._writes, writes)
        append(&self._call.reply, reply)
        self.is_share_over = self._call.reply.size > self._room
        cdef int64_t elapsed_ns = self._count(command, 1)
        if elapsed_ns >= self._slow_after_ns:
            self._timer.record_slow(self._session, command.entry, argv, elapsed_ns // 1000)
        return elapsed_ns

    # --- transactions ------------------------------------------------------------------------------

    cdef bint is_over_limit(self) noexcept:
        return self._call.is_over_limit() and not self._is_replay

    cdef bint is_clustered(self) noexcept:
        return self._served is not None

    cdef bint is_due(self, Slice key) noexcept:
        """Whether the key has expired, and still has to be deleted."""
        cdef Place place
        locate(&self._call.store.table, key, slot_of(key), &place)
        return place.entry is not NULL and key_entry.is_due(place.entry, self._call.now_ms)

    cdef int check_entry(self, entry, const Request* request) except -2:
        """`check` for a command without a compiled handler, whose arity is right."""
        cdef int slot
        if not self._gates.open_for[entry.gate]:
            return REFUSED
        if self._permissions is not None:
            if self._acl.denial(load(self._session, USER), entry.spec, arguments_of(request)) is not None:
                return REFUSED
        if self._served is None or (slot := entry.slot(arguments_of(request))) == ANY_SLOT:
            return NO_SLOT
        if self._served[slot] == SERVED or (not entry.is_write and self._is_copy_readable(slot)):
            return slot
        return REFUSED

    cdef Buffer* replies(self) noexcept:
        """What the client has been answered since `begin_client`."""
        return &self._call.reply

    cdef int finish_own(self, const Request* request) except -1:
        """Count a command without a handler, whose reply is in `replies`."""
        self._time(request, 1)
        self.is_share_over |= self._call.reply.size > self._room

    cdef bint run_queued(self, Request* request, Buffer* writes) except -1:
        """Run a command of a transaction, unless it declines. `finish_transaction` meters it."""
        if not self._run(request, writes):
            return False
        request.nanoseconds = self._count(<Command>request.command, 1)
        if request.nanoseconds >= self._slow_after_ns:
            entry = self._last_command.entry
            self._timer.record_slow(self._session, entry, arguments_of(request), request.nanoseconds // 1000)
        return True

    cdef int finish_transaction(
        self, Command command, Request* queued, int count, Py_ssize_t reply_bytes, Slice writes
    ) except -1:
        """Take the writes, and count EXEC. The commands with keys share the size of its reply."""
        cdef int index, sharing = 0
        append(&self._writes, writes)
        self._count(command, 1)
        self.is_share_over |= self._call.reply.size > self._room
        if not self._is_metered:
            return 0
        for index in range(count):
            sharing += (<Command>queued[index].command).has_keys
        cdef Py_ssize_t remainder = reply_bytes % max(sharing, 1)
        for index in range(count):
            if (<Command>queued[index].command).has_keys:
                queued[index].reply_bytes, remainder = reply_bytes // sharing + remainder, 0
                self._charge(queued + index, 1, queued[index].nanoseconds)

    # --- what follows ------------------------------------------------------------------------------

    cdef int _record(self, const Request* request, Buffer* writes) except -1:
        cdef int index
        if self._call.propagated.size:
            append(writes, contents(&self._call.propagated))
        elif request.encoded.data is not NULL:
            append(writes, request.encoded)
        else:
            write_array(writes, request.argc)
            for index in range(request.argc):
                write_bulk(writes, request.argv[index])

    cdef int end_client(self) except -1:
        """Queue the client's replies. The caller checks its output limits."""
        cdef Buffer* reply = &self._call.reply
        cdef list out
        session, self._session = self._session, None
        if session is None:  # a script or a transaction was handed over
            return 0
        if self._last_command is not None:
            store(session, LAST_ENTRY, self._last_command.entry)
            self._last_command = None
        if self._writes.size > self._recorded_bytes:
            self._writers.append(session)
        if reply.size:
            out = load(session, OUT)
            if not out:
                self._outgoing.append(session)
            out.append(to_bytes(contents(reply)))
            store(session, OUT_BYTES, <Py_ssize_t>load(session, OUT_BYTES) + reply.size)
            reply.size = 0

    cdef Slice undelivered(self) noexcept:
        return Slice(self._writes.data + self.delivered, self._writes.size - self.delivered)

    cdef int propagate(self) except -1:
        """Send the recorded writes to the AOF and the replicas."""
        on_delivered, self.on_delivered = self.on_delivered, None
        if not self._writes.size:
            return 0
        delivered, rest = to_bytes(Slice(self._writes.data, self.delivered)), to_bytes(self.undelivered())
        writers, self._writers = self._writers, []
        self._writes.size = self.delivered = 0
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


cdef list _keys(const Request* request):
    cdef int position = (<Command>request.command).first_key
    cdef int step = (<Command>request.command).key_step or request.argc
    cdef int count = (<Command>request.command).key_count
    cdef int end = position + count if count else request.argc
    keys = []
    while position < end:
        keys.append(to_bytes(request.argv[position]))
        position += step
    return keys
