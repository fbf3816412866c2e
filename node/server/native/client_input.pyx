"""The loop over a client's commands. It runs them straight from their bytes, without making objects of them.

If compiled code cannot run a command, Python's `Dispatcher` runs that one, and the loop goes on. Input that
is incomplete or has to wait goes to `ClientInput`, which brings it back to this loop once it is parsed.
"""

cimport cython
from cpython.pyport cimport PY_SSIZE_T_MAX

from shoal.node.resp.native.buffer cimport slice_of, to_bytes
from shoal.node.resp.native.parser cimport parse_bulk, take_command
from shoal.node.server.native.attributes cimport Attribute, attribute, load, store
from shoal.node.server.native.commands cimport HANDLER, MULTI, OTHER, SCRIPT
from shoal.node.server.native.dispatch cimport MAX_BATCH_COMMANDS
from shoal.node.server.native.requests cimport parse_name, share_of, unread

from shoal.node.resp.parser import CommandParser
from shoal.node.server import client_input
from shoal.node.server.monitoring.command_timing import SHARE_NS
from shoal.node.server.state.session import Session

cdef Attribute TRANSACTION = attribute(Session, "_transaction")
cdef Attribute UNRECEIVED_POPS = attribute(Session, "_unreceived_pops")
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


@cython.final
cdef class NativeInput:
    """Stands in front of `ClientInput`. After `feed`, call `publish` before other code uses the server."""

    def __cinit__(self, server):
        self._context, self._input = server.context, server.input
        self._reference, self._client_limits = server.dispatcher, server.client_limits
        self.dispatcher = NativeDispatcher(server.context, server.table, server.runner, server.acl)
        self.scripts = NativeScripts(self.dispatcher, server.runner, server.scripts, server.effects)
        self._transactions = NativeTransactions(server.config, self.dispatcher)

    # --- bytes -------------------------------------------------------------------------------------

    def receive(self, session, bytes data not None):
        if session.parser.lacking:  # part of a large argument, which `feed` would copy
            self._input.receive(session, data)
        else:
            self.receive_all(((session, data),))

    def receive_all(self, received):
        for session, data in received:
            self.feed(session, slice_of(<bytes?>data))
        self.publish()

    cdef void prefetch(self, const Slice* reads, int count) noexcept:
        """Prefetch the first argument of each read as a key, so that the clients' cache misses overlap."""
        cdef Slice[MAX_BATCH_COMMANDS] keys
        cdef Slice name
        cdef const char* at
        cdef int index, found = 0
        for index in range(min(count, <int>MAX_BATCH_COMMANDS)):
            at = parse_name(reads[index], &name)
            if at is not NULL and parse_bulk(at, reads[index].data + reads[index].size, &keys[found]):
                found += 1
        self.dispatcher.prefetch_keys(keys, found)

    cdef int set_clocks(self, now_ms, steady_ms) except -1:
        self._steady_ms = steady_ms
        self.dispatcher.set_clocks(now_ms, steady_ms)

    cdef int feed(self, session, Slice data) except -1:
        """`ClientInput.receive`"""
        if not self._reads:  # Python may have changed these since the last one
            self._credit_bytes, self._max_read_bytes = self._input.unchecked_sizes()
            self._steady_ms = self._context.keyspace.steady_ms
        if not self._may_run(session, data):
            self.dispatcher.needs_full_turn = True
            self.publish()
            self._input.receive(session, to_bytes(data))
            return 0
        store(session, LAST_SEEN_MS, self._steady_ms)
        self._reads, self._input_bytes = self._reads + 1, self._input_bytes + data.size
        cdef Share share = Share(data, NULL, 0, 0, COMMANDS_PER_TURN, self._credit_bytes, 0, False)
        cdef bint is_over = self._run(session, &share) or share.count == share.max_count
        cdef bint has_grown = <Py_ssize_t>load(session, OUT_BYTES) > share.max_output_bytes
        if share.size < data.size or has_grown or load(session, CLOSING):
            self.dispatcher.needs_full_turn = True
            self.publish()
            self._input.keep(session, to_bytes(unread(&share)), must_wait=is_over)
        elif load(session, WATCHED) or load(session, TRANSACTION) is not None or share.has_asked_python:
            self._input.measure(session)  # it may have grown
            self.dispatcher.has_called_python = True

    cdef bint _may_run(self, session, Slice data) except -1:
        return (
            data.size <= self._max_read_bytes
            and load(load(session, PARSER), AT_BOUNDARY)
            and load(session, BLOCKED) is None
            and load(session, UNRECEIVED_POPS) is None
            and not (load(session, PENDING) or load(session, READ_AHEAD))
            and not (<Py_ssize_t>load(session, OUT_BYTES) or load(session, CLOSING))
        )

    cdef int publish(self) except -1:
        """Bring the server up to date, because Python runs next."""
        self.dispatcher.publish()
        if self._reads:
            statistics = self._context.statistics
            statistics.reads += self._reads
            statistics.input_bytes += self._input_bytes
            self._reads = self._input_bytes = 0
        if self.on_publish is not None:
            self.on_publish()

    # --- parsed commands ---------------------------------------------------------------------------

    def execute_share(self, session, waiting):
        """See `Dispatcher.execute_share`."""
        cdef Share share = share_of(waiting, self._client_limits.output_budget(session))
        if not load(session, CLOSING):
            self._run(session, &share)
        self.dispatcher.publish()
        if <Py_ssize_t>load(session, OUT_BYTES) > share.max_output_bytes:
            self._client_limits.check_output(session)
        _remove_read(waiting, &share)

    def replay(self, session, waiting):
        """See `Replay.apply_compiled`."""
        cdef NativeDispatcher dispatcher = self.dispatcher
        cdef Share share = share_of(waiting, PY_SSIZE_T_MAX)
        command = dispatcher.peek(&share)
        if command is None or (command.run is NULL and command.kind != MULTI):
            return 0, []
        dispatcher.enter(session, &share)
        if command.kind == MULTI:
            self._transactions.run(session, &share)
        else:
            while not dispatcher.is_share_over and dispatcher.run_batch(&share):
                pass
        dispatcher.publish()
        _remove_read(waiting, &share)
        errors, dispatcher.errors = dispatcher.errors, []
        return share.size, errors

    # --- the loop ----------------------------------------------------------------------------------

    cdef bint _run(self, session, Share* share) except -1:
        """Run the complete commands. Returns whether the client has to wait before any further ones."""
        cdef bint is_over = False
        while not is_over and share.count < share.max_count:
            if share.parsed is NULL and share.size == share.data.size:
                break
            if self._run_compiled(session, share):
                is_over = self.dispatcher.is_share_over
            elif (argv := _take(share)) is not None:
                is_over = self._ask_python(session, share, argv)
            else:
                break
        self.dispatcher.leave()
        return is_over

    cdef bint _run_compiled(self, session, Share* share) except -1:
        """Run at least the next command, or return False and do nothing."""
        cdef NativeDispatcher dispatcher = self.dispatcher
        command = dispatcher.peek(share)
        if command is None or (command.kind == OTHER and command.subcommands is None):
            return False
        dispatcher.enter(session, share)
        if command.kind in (HANDLER, OTHER) and load(session, TRANSACTION) is None:
            is_caching = dispatcher.tracker is not None and dispatcher.tracker.caching
            return not is_caching and dispatcher.run_batch(share)
        if dispatcher.tracker is not None:
            return False
        if command.kind == SCRIPT and load(session, TRANSACTION) is None:
            return self.scripts.run(session, share)
        return self._transactions.run(session, share)

    cdef bint _ask_python(self, session, Share* share, list argv) except -1:
        """Let Python run or refuse one command. Returns whether the client's share is over."""
        self.dispatcher.needs_full_turn = share.has_asked_python = True
        self.publish()
        share.until_ns = share.until_ns or self.dispatcher.timing.now_ns() + SHARE_NS
        self._reference.execute(session, argv)
        return (
            load(session, BLOCKED) is not None
            or load(session, CLOSING)
            or <Py_ssize_t>load(session, OUT_BYTES) > share.max_output_bytes
            or self.dispatcher.timing.now_ns() > share.until_ns
        )


cdef list _take(Share* share):
    """Go past the next command and return its arguments, if it is complete."""
    cdef Slice rest = unread(share)
    argv = take_command(&rest) if share.parsed is NULL else <list?>(<object>share.parsed)[share.count]
    if argv is not None:
        share.count, share.size = share.count + 1, share.data.size - rest.size
    return argv


cdef int _remove_read(waiting, const Share* share) except -1:
    for _ in range(share.count):
        waiting.popleft()
