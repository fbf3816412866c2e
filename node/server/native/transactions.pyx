"""Runs transactions and WATCH with the compiled handlers.

How it arises: clients send MULTI, the commands and EXEC in one piece. Queueing costs more than the commands.
The rule: a transaction starts here only if it is complete and every command passes every check. Otherwise
nothing happens, and Python queues it or replies with the error. Its writes collect in a buffer. If only
Python can propagate one of them, or the reply grows large, `_hand_over` builds the state that Python would
have by then. Python runs the remaining commands, propagates all writes as one unit and replies.
Why it is safe: no other client runs between MULTI and EXEC, so one check stands for those at both times.
Nothing is propagated before the last command has run.
"""

cimport cython
from cpython.pyport cimport PY_SSIZE_T_MAX
from libc.stdint cimport int64_t

from shoal.node.commands.native.call cimport MAX_REPLY_BYTES
from shoal.node.resp.native.buffer cimport append, literal, release, reserve, slice_of, to_bytes
from shoal.node.resp.native.parser cimport parse_bulk, parse_header
from shoal.node.resp.native.writer cimport write_array, write_ok
from shoal.node.server.native.attributes cimport Attribute, attribute, load
from shoal.node.server.native.commands cimport EXEC, HANDLER, MULTI, UNWATCH, WATCH, Kind
from shoal.node.server.native.dispatch cimport (
    FINISHED, HANDED_OVER, MAX_BATCH_ARGUMENTS, MAX_BATCH_COMMANDS, MAX_REQUEST_BYTES, NOT_STARTED,
)
from shoal.node.server.native.meter cimport header_bytes
from shoal.node.server.native.requests cimport NO_SLOT, REFUSED, arguments_of, clear_unit, trim, writes_of

from shoal.node.resp.native.parser import parse_leading
from shoal.node.server.monitoring.command_timing import SHARE_NS
from shoal.node.server.state import transaction as transaction_module
from shoal.node.server.state.session import Session
from shoal.node.server.state.transaction import BegunTransaction

cdef Attribute DB = attribute(Session, "db")
cdef Attribute WATCHED = attribute(Session, "watched")
cdef Attribute WATCHED_CHANGED = attribute(Session, "watched_changed")

cdef Py_ssize_t BYTES_PER_ARGUMENT = transaction_module.BYTES_PER_ARGUMENT
cdef Slice QUEUED = literal(b"+QUEUED\r\n")


@cython.final
cdef class NativeTransactions:
    """The compiled counterpart of `commands/transactions.py`."""

    def __cinit__(self, context, NativeDispatcher dispatcher not None, runner):
        self._context, self._dispatcher, self._runner = context, dispatcher, runner
        self._multi = dispatcher.commands.find(literal(b"multi"))
        self._exec = dispatcher.commands.find(literal(b"exec"))

    def __dealloc__(self):
        release(&self._requests)
        release(&self._arguments)
        release(&self._writes.encoded)

    # --- starting ----------------------------------------------------------------------------------

    cdef Progress run(self, session, Command command, Pipeline* pipeline) except RAISED:
        """Run and remove the transaction, WATCH or UNWATCH that the pipeline begins with."""
        cdef Slice unread = pipeline.unread
        cdef Request* request
        try:
            if command.kind == MULTI:
                return self._run_read(session, pipeline)
            request = self._read(&unread)
            if request is NULL or self._watch(session, request) == NOT_STARTED:
                return NOT_STARTED
            pipeline[0] = Pipeline(unread, pipeline.left - 1)
            return FINISHED
        finally:
            self._forget()

    def run_leading(self, session, waiting, Py_ssize_t room):
        """`run` for a transaction that Python has parsed. Returns whether it ran."""
        self._dispatcher.begin()
        self._dispatcher.begin_client(session, room)
        size = self._run_parsed(session, waiting)
        self._dispatcher.end_client()
        self._dispatcher.end()
        return size > 0

    def replay_leading(self, session, waiting):
        """`run_leading` for a replica. Returns the size in RESP, or 0, and the replies of Python."""
        self._dispatcher.begin(True)
        self._dispatcher.begin_client(session, PY_SSIZE_T_MAX)
        size = self._run_parsed(session, waiting)
        self._dispatcher.replies().size = 0
        self._dispatcher.end_client()
        self._dispatcher.end()
        replies, self._late_replies = self._late_replies, None
        return size, replies

    def queue_leading(self, session, waiting):
        """Queue and remove the leading commands of a transaction that arrives in parts. Returns how many."""
        cdef NativeDispatcher dispatcher = self._dispatcher
        cdef Py_ssize_t count = 0
        transaction, limit = session.transaction, self._context.config.client_query_buffer_limit
        dispatcher.begin()
        dispatcher.begin_client(session, 0)
        until_ns = dispatcher.timing.started_ns + SHARE_NS
        while waiting and not dispatcher.is_over_limit() and transaction.queued_bytes < limit // 2:
            request = dispatcher.check_nested(waiting[0])
            if request is NULL or request.encoded.size + BYTES_PER_ARGUMENT * request.argc > limit // 2:
                break
            entry = (<Command>request.command).entry
            transaction.queue(entry, waiting.popleft(), entry.flag_bits)
            append(dispatcher.replies(), QUEUED)
            count += 1
            if dispatcher.timing.now_ns() > until_ns:
                break
        dispatcher.end_client()
        dispatcher.end()
        return count

    def run_queued(self, session):
        """EXEC for a transaction that Python has queued. Returns whether it ran."""
        cdef Progress progress = NOT_STARTED
        transaction = session.transaction  # it keeps the arguments alive
        cdef int count = len(transaction.queued)
        if transaction.broken or self._exec is None:
            return False
        self._dispatcher.begin()
        self._dispatcher.begin_client(session, 0)
        try:
            for _, argv in transaction.queued:
                if self._take(argv) is NULL:
                    break
            else:
                if self._check_all(session, <Request*>self._requests.data, count):
                    session.transaction = None
                    progress = self._execute(session, <Request*>self._requests.data, count)
        finally:
            self._forget()
        self._dispatcher.end_client()
        self._dispatcher.end()
        return progress != NOT_STARTED

    cdef Progress _run_read(self, session, Pipeline* pipeline) except RAISED:
        cdef Slice unread = pipeline.unread
        cdef Request* request
        cdef int count
        for count in range(1, pipeline.left + 1):
            request = self._read(&unread)
            if request is NULL or (count > 1 and _is(request, MULTI)):
                break
            if _is(request, EXEC):
                progress = self._run_whole(session)
                if progress != NOT_STARTED:
                    pipeline[0] = Pipeline(unread, pipeline.left - count)
                return progress
        return NOT_STARTED

    cdef Py_ssize_t _run_parsed(self, session, waiting) except -1:
        """Returns the size of the transaction in RESP, or 0 if it has not started."""
        cdef Request* request
        cdef Py_ssize_t size = 0, count = 0
        try:
            for argv in waiting:
                request, count = self._take(argv), count + 1
                if request is NULL or _is(request, MULTI) != (count == 1):
                    break
                size += request.encoded.size
                if _is(request, EXEC):
                    if self._run_whole(session) == NOT_STARTED:
                        break
                    for _ in range(count):
                        waiting.popleft()
                    return size
        finally:
            self._forget()
        return 0

    # --- collecting --------------------------------------------------------------------------------

    cdef Request* _read(self, Slice* unread) except? NULL:
        """Add the first command of `unread` and remove it there. Returns NULL unless it is complete."""
        cdef const char* start = unread.data
        cdef const char* end = start + unread.size
        cdef Py_ssize_t index, argc = 0
        cdef const char* at = parse_header(start, end, c'*', &argc)
        if at is NULL or not 0 < argc <= MAX_BATCH_ARGUMENTS:
            return NULL
        cdef Slice* argv = <Slice*>reserve(&self._arguments, argc * sizeof(Slice))
        for index in range(argc):
            at = parse_bulk(at, end, &argv[index])
            if at is NULL:
                return NULL
        unread[0] = Slice(at, end - at)
        return self._add(argc, Slice(start, at - start))

    cdef Request* _take(self, list argv) except? NULL:
        """Add a parsed command. Returns NULL if an argument is not `bytes`."""
        cdef Slice* arguments = <Slice*>reserve(&self._arguments, len(argv) * sizeof(Slice))
        cdef Py_ssize_t index, size = header_bytes(len(argv))
        for index, argument in enumerate(argv):
            if type(argument) is not bytes:
                return NULL
            arguments[index] = slice_of(<bytes>argument)
            size += header_bytes(arguments[index].size) + arguments[index].size + 2
        return self._add(len(argv), Slice(NULL, size))

    cdef Request* _add(self, Py_ssize_t argc, Slice encoded) except NULL:
        """The arguments follow those of the earlier requests. They may move until `_check_all`."""
        cdef Request* request = <Request*>reserve(&self._requests, sizeof(Request))
        request.argv, request.argc = <Slice*>(self._arguments.data + self._arguments.size), argc
        command = self._dispatcher.commands.find(request.argv[0])
        if command is not None:
            command = self._dispatcher.commands.resolve(command, request.argv, argc)
        request.command, request.encoded = NULL if command is None else <void*>command, encoded
        self._requests.size += sizeof(Request)
        self._arguments.size += argc * sizeof(Slice)
        return request

    cdef void _forget(self) noexcept:
        self._requests.size = self._arguments.size = 0
        trim(&self._requests)
        trim(&self._arguments)
        clear_unit(&self._writes)

    # --- checking ----------------------------------------------------------------------------------

    cdef bint _check_all(self, session, Request* queued, int count) except -1:
        """Whether EXEC would run these commands, which are all in `_requests`, and refuse none of them."""
        cdef NativeDispatcher dispatcher = self._dispatcher
        cdef Request* request = <Request*>self._requests.data
        cdef Slice* argv = <Slice*>self._arguments.data
        cdef int index, slot, common_slot = NO_SLOT
        for index in range(self._requests.size // <Py_ssize_t>sizeof(Request)):
            request[index].argv, argv = argv, argv + request[index].argc
        if dispatcher.is_over_limit() or dispatcher.checks.check(self._exec, NULL, 1) == REFUSED:
            return False
        self._spans_slots = False
        for index in range(count):
            request = queued + index
            if request.encoded.size > MAX_REQUEST_BYTES or not _is(request, HANDLER):
                return False
            slot = dispatcher.checks.check(<Command>request.command, request.argv, request.argc)
            request.slot = slot
            if slot == REFUSED:
                return False
            if slot != NO_SLOT and dispatcher.checks.served is not None:
                self._spans_slots |= dispatcher.checks.spans_slots or common_slot not in (NO_SLOT, slot)
                common_slot = slot
        if self._spans_slots and not dispatcher.checks.serves_any_slot:
            return False
        if load(session, WATCHED_CHANGED):
            return False
        for database, key in <dict>load(session, WATCHED):
            if database is not load(session, DB) or dispatcher.is_due(slice_of(<bytes?>key)):
                return False
        return True

    # --- running -----------------------------------------------------------------------------------

    cdef Progress _run_whole(self, session) except RAISED:
        """Run `_requests`, which begin with MULTI and end with EXEC."""
        cdef NativeDispatcher dispatcher = self._dispatcher
        cdef Request* multi = <Request*>self._requests.data
        cdef int index, count = self._requests.size // sizeof(Request) - 2
        cdef Py_ssize_t queued_bytes = 0
        for index in range(1, count + 1):
            queued_bytes += multi[index].encoded.size + BYTES_PER_ARGUMENT * multi[index].argc
        if queued_bytes > <int64_t>self._context.config.client_query_buffer_limit:
            return NOT_STARTED
        if dispatcher.checks.check(self._multi, NULL, multi.argc) == REFUSED or multi[count + 1].argc != 1:
            return NOT_STARTED
        if not self._check_all(session, multi + 1, count):
            return NOT_STARTED
        write_ok(dispatcher.replies())
        for _ in range(count):
            append(dispatcher.replies(), QUEUED)
        dispatcher.finish_own(multi)
        return self._execute(session, multi + 1, count)

    cdef Progress _execute(self, session, Request* queued, int count) except RAISED:
        cdef NativeDispatcher dispatcher = self._dispatcher
        cdef Buffer* replies = dispatcher.replies()
        cdef Py_ssize_t start = replies.size
        cdef Progress progress = FINISHED
        cdef int done = 0
        if load(session, WATCHED):
            session.unwatch()
        write_array(replies, count)
        while done < count and progress == FINISHED and replies.size - start <= MAX_REPLY_BYTES:
            if done % MAX_BATCH_COMMANDS == 0 and count - done > 1:
                dispatcher.prefetch(queued + done, min(count - done, <int>MAX_BATCH_COMMANDS))
            progress = dispatcher.run_queued(queued + done, &self._writes)
            done += progress != NOT_STARTED
        if progress != FINISHED or replies.size - start > MAX_REPLY_BYTES:  # only Python logs a large reply
            self._hand_over(session, queued, count, done, start)
            return HANDED_OVER
        self._exec.cross_slot_calls += self._spans_slots
        dispatcher.finish_unit(self._exec, &self._writes)
        dispatcher.charge_queued(queued, count, replies.size - start)
        dispatcher.serve_blocked()
        return FINISHED

    cdef int _hand_over(
        self, session, const Request* queued, int count, int done, Py_ssize_t start
    ) except -1:
        """Let Python finish after `done` commands. The reply of EXEC begins at `start`."""
        cdef Buffer* replies = self._dispatcher.replies()
        cdef Py_ssize_t first = start + header_bytes(count)
        cdef int index
        begun = BegunTransaction(done, to_bytes(Slice(replies.data + first, replies.size - first)))
        replies.size = start if session.takes_replies else 0
        begun.writes, _ = parse_leading(to_bytes(writes_of(&self._writes)))
        for index in range(count):
            entry = (<Command>queued[index].command).entry
            argv = arguments_of(queued[index].argv, queued[index].argc)
            if index >= done:
                begun.rest.append((entry, argv))
            elif entry.is_metered and session.takes_replies:
                begun.metered.append((entry, argv, queued[index].nanoseconds))
        self._forget()
        self._dispatcher.end_client()
        self._dispatcher.end()
        if self._spans_slots:
            self._context.statistics.cross_slot_calls[self._exec.entry.spec.full_name] += 1
        reply = self._runner.finish_transaction(session, self._exec.entry, begun)
        self._late_replies = None if session.takes_replies else reply

    cdef Progress _watch(self, session, Request* request) except RAISED:
        """WATCH or UNWATCH. Python deletes an expired key first."""
        cdef NativeDispatcher dispatcher = self._dispatcher
        cdef int position
        if not (_is(request, WATCH) or _is(request, UNWATCH)):
            return NOT_STARTED
        request.slot = dispatcher.checks.check(<Command>request.command, request.argv, request.argc)
        if request.slot == REFUSED:
            return NOT_STARTED
        for position in range(1, request.argc):
            if dispatcher.is_due(request.argv[position]):
                return NOT_STARTED
        (<Command>request.command).cross_slot_calls += dispatcher.checks.spans_slots
        if _is(request, UNWATCH):
            session.unwatch()
        elif not load(session, WATCHED_CHANGED):
            for position in range(1, request.argc):
                session.watch(to_bytes(request.argv[position]))
        cdef Py_ssize_t start = dispatcher.replies().size
        write_ok(dispatcher.replies())
        request.reply_bytes = dispatcher.replies().size - start
        dispatcher.finish_own(request)
        return FINISHED


cdef inline bint _is(const Request* request, Kind kind) noexcept:
    return request.command is not NULL and (<Command>request.command).kind == kind
