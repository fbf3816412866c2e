"""Runs commands straight from a client's bytes, without making Python objects of them.

From the first command that cannot run this way, the rest of the read goes to `ClientInput`.
"""

cimport cython

from shoal.node.resp.native.buffer cimport slice_of, to_bytes
from shoal.node.resp.native.parser cimport parse_bulk, parse_header
from shoal.node.server.native.attributes cimport Attribute, attribute, load, store
from shoal.node.server.native.commands cimport HANDLER, OTHER, SCRIPT
from shoal.node.server.native.dispatch cimport (
    FINISHED, HANDED_OVER, MAX_BATCH_ARGUMENTS, MAX_BATCH_COMMANDS, NOT_STARTED, Batch,
)

from shoal.node.resp.parser import CommandParser
from shoal.node.server import client_input
from shoal.node.server.state.session import Session

cdef Attribute PLAIN = attribute(Session, "plain")
cdef Attribute ONLY_TRACKS = attribute(Session, "only_tracks")
cdef Attribute WATCHED = attribute(Session, "watched")
cdef Attribute PARSER = attribute(Session, "parser")
cdef Attribute BLOCKED = attribute(Session, "blocked")
cdef Attribute CLOSING = attribute(Session, "closing")
cdef Attribute PENDING = attribute(Session, "pending")
cdef Attribute READ_AHEAD = attribute(Session, "read_ahead")
cdef Attribute OUT_BYTES = attribute(Session, "out_bytes")
cdef Attribute LAST_SEEN_MS = attribute(Session, "last_seen_ms")
cdef Attribute AT_BOUNDARY = attribute(CommandParser, "at_boundary")

cdef int COMMANDS_PER_TURN = client_input.COMMANDS_PER_CLIENT_PER_TURN

cdef enum:
    # A short request can make a script write a lot. After this much, a full turn checks `maxmemory`.
    MAX_SCRIPT_WRITE_BYTES = 128 * 1024
    SOON_MS = 200  # the runtime has looked at the timeouts again before then


@cython.final
cdef class NativeInput:
    """Stands in front of a `ClientInput`. After `feed`, call `end` before any other code uses the server."""

    def __cinit__(
        self,
        context,
        NativeDispatcher dispatcher not None,
        NativeScripts scripts not None,
        NativeTransactions transactions not None,
        python_input,
    ):
        self._context, self.dispatcher, self._input = context, dispatcher, python_input
        self._scripts, self._transactions, self._passed_on = scripts, transactions, []

    def receive(self, session, bytes data not None):
        if session.parser.lacking:  # part of a large argument, which `feed` would copy
            self._input.receive(session, data)
        else:
            self.receive_all(((session, data),))

    def receive_all(self, received):
        for session, data in received:
            self.feed(session, slice_of(<bytes?>data))
        self.end()

    cdef void prefetch(self, const Slice* reads, int count) noexcept:
        """Prefetch the first argument of each read as a key, so that the clients' cache misses overlap."""
        cdef Slice[MAX_BATCH_COMMANDS] keys
        cdef Slice name
        cdef const char* at
        cdef int index, found = 0
        for index in range(min(count, <int>MAX_BATCH_COMMANDS)):
            at = _parse_name(reads[index], &name)
            if at is not NULL and parse_bulk(at, reads[index].data + reads[index].size, &keys[found]):
                found += 1
        self.dispatcher.prefetch_keys(keys, found)

    cdef int set_clocks(self, now_ms, steady_ms) except -1:
        self._steady_ms = steady_ms
        self.dispatcher.set_clocks(now_ms, steady_ms)

    cdef int feed(self, session, Slice data) except -1:
        """Run the commands of one read, or keep them for `end`."""
        command = self._first_command(data)
        if command is None or (command.kind == OTHER and command.subcommands is None):
            return self._pass_on(session, data)
        if self._passed_on:
            self.end()  # clients run in the order of their reads
        if not self._has_begun:
            self._begin()
        if not self._may_run(session, data.size):
            return self._pass_on(session, data)
        return self._run(session, data)

    cdef int end(self) except -1:
        """Publish what the compiled handlers did, then run the input that was passed on."""
        if self._has_begun:
            self._has_begun = False
            self.dispatcher.end()
            statistics = self._context.statistics
            statistics.reads += self._reads
            statistics.input_bytes += self._input_bytes
            self._reads = self._input_bytes = 0
        if self._passed_on:
            received, self._passed_on = self._passed_on, []
            self._input.receive_all(received)

    cdef int _begin(self) except -1:
        self._credit_bytes, self._max_read_bytes = self._input.unchecked_sizes()
        self._steady_ms = self._context.keyspace.steady_ms
        self.dispatcher.begin()
        self._has_begun = True

    cdef bint _may_run(self, session, Py_ssize_t size) except -1:
        return (
            size <= self._max_read_bytes
            and (load(session, PLAIN) or (load(session, ONLY_TRACKS) and not session.tracker.caching))
            and load(load(session, PARSER), AT_BOUNDARY)
            and load(session, BLOCKED) is None
            and not (load(session, PENDING) or load(session, READ_AHEAD))
            and not (<Py_ssize_t>load(session, OUT_BYTES) or load(session, CLOSING))
        )

    cdef int _run(self, session, Slice data) except -1:
        cdef NativeDispatcher dispatcher = self.dispatcher
        cdef const char* at = data.data
        cdef const char* end = at + data.size
        cdef int added, done, left = COMMANDS_PER_TURN
        cdef Slice last
        cdef Pipeline pipeline
        dispatcher.begin_client(session, self._credit_bytes)
        while at < end and not dispatcher.is_share_over:
            added = self._fill_batch(at, end, min(left, <int>MAX_BATCH_COMMANDS))
            done = dispatcher.run_batch()
            if done:
                last = dispatcher.batch.requests[done - 1].encoded
                at, left = last.data + last.size, left - done
            if not added and left:
                pipeline = Pipeline(Slice(at, end - at), left)
                outcome = self._run_unbatched(session, &pipeline)
                at, left = pipeline.unread.data, pipeline.left
                if outcome != FINISHED:
                    break
            elif not 0 < done == added:
                break
        dispatcher.end_client()
        if load(session, WATCHED):
            self._input.measure(session)
            dispatcher.has_called_python = True

        cdef bint must_wait = dispatcher.is_share_over or not left
        if at < end and not must_wait:
            self._input_bytes += at - data.data
            return self._pass_on(session, Slice(at, end - at))
        store(session, LAST_SEEN_MS, self._steady_ms)
        self._reads += 1
        self._input_bytes += data.size
        if must_wait and (at < end or _needs_attention(session, self._credit_bytes, self._steady_ms)):
            self.used_python = True
            self._input.postpone(session, to_bytes(Slice(at, end - at)))

    cdef Progress _run_unbatched(self, session, Pipeline* pipeline) except RAISED:
        """Run the leading scripts, or one transaction."""
        command = self._first_command(pipeline.unread)
        if command is None or command.kind in (HANDLER, OTHER) or not load(session, PLAIN):
            return NOT_STARTED
        if command.kind == SCRIPT:
            outcome = self._scripts.run(session, pipeline)
        else:
            outcome = self._transactions.run(session, command, pipeline)
            if outcome == HANDED_OVER:
                self.dispatcher.is_share_over |= load(session, OUT_BYTES) > self._credit_bytes
        if outcome == HANDED_OVER:
            self._begin()
        if outcome == HANDED_OVER or self._scripts.written_bytes > MAX_SCRIPT_WRITE_BYTES:
            self.used_python, self._scripts.written_bytes = True, 0
        return outcome

    cdef int _fill_batch(self, const char* at, const char* end, int limit) except -1:
        """Parse up to `limit` commands into the dispatcher's batch. Returns how many it accepted."""
        cdef Batch* batch = &self.dispatcher.batch
        cdef Py_ssize_t index, argc = 0
        cdef const char* start
        cdef Slice* argv
        while batch.count < limit:
            start, argv = at, batch.arguments + batch.arguments_used
            at = parse_header(at, end, c'*', &argc)
            if at is NULL or not 0 < argc <= MAX_BATCH_ARGUMENTS - batch.arguments_used:
                break
            for index in range(argc):
                at = parse_bulk(at, end, &argv[index])
                if at is NULL:
                    return batch.count
            command = self.dispatcher.commands.find(argv[0])
            if command is None or not self.dispatcher.add(command, argc, Slice(start, at - start)):
                break
        return batch.count

    cdef Command _first_command(self, Slice data):
        cdef Slice name
        return None if _parse_name(data, &name) is NULL else self.dispatcher.commands.find(name)

    cdef int _pass_on(self, session, Slice data) except -1:
        self.used_python = True
        self._passed_on.append((session, to_bytes(data)))


cdef bint _needs_attention(session, Py_ssize_t credit_bytes, steady_ms) except -1:
    """Whether a client that was stopped after its last command times out soon, or may exceed a limit."""
    blocked = load(session, BLOCKED)
    if blocked is not None and blocked.deadline_ms is not None and blocked.deadline_ms - steady_ms < SOON_MS:
        return True
    return <Py_ssize_t>load(session, OUT_BYTES) > credit_bytes or load(session, CLOSING)


cdef inline const char* _parse_name(Slice data, Slice* name) noexcept:
    """Find the name of the first command. Returns where its arguments start, or NULL."""
    cdef Py_ssize_t argc
    cdef const char* at = parse_header(data.data, data.data + data.size, c'*', &argc)
    if at is NULL:
        return NULL
    return parse_bulk(at, data.data + data.size, name)
