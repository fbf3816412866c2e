"""The compiled counterpart of `commands/transactions.py`.

How it arises: clients send MULTI, the commands and EXEC in one piece. Queueing costs more than the commands.
The rule: such a transaction is not queued, if all of its commands pass every check, and use only keys or call
a bounded script. One that arrives in parts is queued, and checked again at EXEC. Either runs here from start
to end, or not at all: then Python gets it unchanged.
Why it is safe: no other client runs between MULTI and EXEC, so one check stands for those at both times.
"""

cimport cython
from libc.stdint cimport int64_t

from shoal.node.commands.native.call cimport MAX_REPLY_BYTES
from shoal.node.dataset.native.btree cimport pace
from shoal.node.resp.native.buffer cimport Slice, append, literal, release, reserve, slice_of, to_bytes
from shoal.node.resp.native.writer cimport write_array, write_ok
from shoal.node.server.native.attributes cimport Attribute, attribute, load, store
from shoal.node.server.native.commands cimport EXEC, HANDLER, MULTI, SCRIPT, UNWATCH, WATCH, Command, is_kind
from shoal.node.server.native.dispatch cimport (
    IN_TRANSACTION, MAX_BATCH_COMMANDS, MAX_NESTED_ARGUMENTS, OUTERMOST,
)
from shoal.node.server.native.requests cimport NO_SLOT, arguments_of, read, share_of, trim

from shoal.node.dataset.structures.long_calls import let_threads_run
from shoal.node.server.state import transaction as transaction_module
from shoal.node.server.state.session import Session

cdef Attribute DB = attribute(Session, "db")
cdef Attribute TRANSACTION = attribute(Session, "_transaction")
cdef Attribute IN_EXEC = attribute(Session, "in_exec")
cdef Attribute TIME_US = attribute(Session, "time_us")
cdef Attribute WATCHED = attribute(Session, "watched")
cdef Attribute WATCHED_CHANGED = attribute(Session, "watched_changed")

cdef Py_ssize_t BYTES_PER_ARGUMENT = transaction_module.BYTES_PER_ARGUMENT
cdef int64_t MAX_GIL_NS = 1_000_000  # then the heartbeat thread may run; see `long_calls.py`
cdef Slice QUEUED = literal(b"+QUEUED\r\n")


@cython.final
cdef class NativeTransactions:
    def __cinit__(self, config, NativeDispatcher dispatcher not None, NativeScripts scripts not None):
        self._config = config
        self._dispatcher = dispatcher
        self._scripts = scripts

    def __dealloc__(self):
        release(&self._requests)
        release(&self._arguments)

    cdef bint run(self, session, Share* share) except -1:
        """Run a whole transaction, WATCH or UNWATCH, or the next command after MULTI, if that is possible."""
        cdef Share ahead = share[0]
        cdef Request* first = self._read(&ahead)
        cdef bint has_run
        self._share = share
        if first is NULL:
            has_run = False
        elif (transaction := load(session, TRANSACTION)) is not None:
            has_run = self._run_queued(session) if is_kind(first, EXEC) else self._queue(transaction, first)
        elif is_kind(first, MULTI):
            has_run = self._run_whole(session, &ahead)
        else:
            has_run = self._watch(session, first)
        if has_run:
            share[0] = ahead
        self._requests.size = self._arguments.size = 0
        trim(&self._requests)
        trim(&self._arguments)
        return has_run

    # --- collecting --------------------------------------------------------------------------------

    cdef Request* _read(self, Share* share) except? NULL:
        """Add the next command to `_requests`. The result is valid until the next call."""
        cdef Request* request = <Request*>reserve(&self._requests, sizeof(Request))
        cdef Slice* argv = <Slice*>reserve(&self._arguments, MAX_NESTED_ARGUMENTS * sizeof(Slice))
        if not (read(share, request, argv, MAX_NESTED_ARGUMENTS) and self._dispatcher.identify(request)):
            return NULL
        self._requests.size += sizeof(Request)
        self._arguments.size += request.argc * sizeof(Slice)
        return request

    cdef Request* _all(self) noexcept:
        """The requests that have been read. Their arguments may have moved since."""
        cdef Request* requests = <Request*>self._requests.data
        cdef Slice* argv = <Slice*>self._arguments.data
        cdef Py_ssize_t index
        for index in range(self._requests.size // <Py_ssize_t>sizeof(Request)):
            requests[index].argv = argv
            argv += requests[index].argc
        return requests

    cdef bint _run_whole(self, session, Share* ahead) except -1:
        """MULTI has been read."""
        cdef NativeDispatcher dispatcher = self._dispatcher
        cdef Request* request = self._read(ahead)
        cdef Py_ssize_t queued_bytes = 0
        cdef int count = 0
        while request is not NULL and (is_kind(request, HANDLER) or is_kind(request, SCRIPT)):
            count += 1
            queued_bytes += _queued_bytes(request)
            request = self._read(ahead)
        if request is NULL or queued_bytes > self._config.client_query_buffer_limit:
            return False
        cdef Request* multi = self._all()
        if not dispatcher.allows(multi, OUTERMOST):
            return False
        if not self._may_execute(session, multi + 1, count, request):
            return False
        write_ok(&dispatcher.call.reply)
        for _ in range(count):
            append(&dispatcher.call.reply, QUEUED)
        multi.reply_bytes = 0
        dispatcher.finish(multi)
        self._execute(session, multi + 1, count, request)
        return True

    cdef bint _run_queued(self, session) except -1:
        """EXEC has been read."""
        transaction = load(session, TRANSACTION)
        queued = [argv for _, argv in transaction.queued]
        cdef Share share = share_of(queued, 0)
        while self._read(&share) is not NULL:
            pace(self._requests.size // sizeof(Request))
        cdef Request* exec_ = self._all()
        if transaction.broken or self._requests.size != (1 + len(queued)) * <Py_ssize_t>sizeof(Request):
            return False
        if not self._may_execute(session, exec_ + 1, len(queued), exec_):
            return False
        session.transaction = None
        self._execute(session, exec_ + 1, len(queued), exec_)
        return True

    cdef bint _queue(self, transaction, Request* request) except -1:
        cdef NativeDispatcher dispatcher = self._dispatcher
        if not (is_kind(request, HANDLER) and dispatcher.allows(request, OUTERMOST)):
            return False
        if dispatcher.is_over_limit():
            return False
        if transaction.queued_bytes + _queued_bytes(request) > self._config.client_query_buffer_limit:
            return False
        entry = (<Command>request.command).entry
        transaction.queue(entry, arguments_of(request.argv, request.argc), entry.flag_bits)
        append(&dispatcher.call.reply, QUEUED)
        dispatcher.timing.started_ns = dispatcher.timing.now_ns()
        dispatcher.check_share()
        return True

    # --- running -----------------------------------------------------------------------------------

    cdef bint _may_execute(self, session, Request* queued, int count, Request* exec_) except -1:
        """Whether `exec_` would run these commands, and refuse none of them."""
        cdef NativeDispatcher dispatcher = self._dispatcher
        cdef int index, slot = NO_SLOT
        if not (is_kind(exec_, EXEC) and exec_.argc == 1 and dispatcher.allows(exec_, OUTERMOST)):
            return False
        for index in range(count):
            if not self._may_nest(session, queued + index):
                return False
            if queued[index].slot != NO_SLOT and dispatcher.checks.served is not None:
                exec_.spans_slots |= queued[index].spans_slots or slot not in (NO_SLOT, queued[index].slot)
                slot = queued[index].slot
        if exec_.spans_slots and not dispatcher.checks.serves_any_slot:
            return False
        for database, key in <dict>load(session, WATCHED):
            if database is not load(session, DB) or dispatcher.is_due(slice_of(<bytes?>key)):
                return False
        return not (load(session, WATCHED_CHANGED) or dispatcher.is_over_limit())

    cdef bint _may_nest(self, session, Request* request) except -1:
        if is_kind(request, SCRIPT):
            return self._scripts.may_nest(session, request)
        return is_kind(request, HANDLER) and self._dispatcher.allows(request, IN_TRANSACTION)

    cdef int _execute(self, session, Request* queued, int count, Request* exec_) except -1:
        cdef NativeDispatcher dispatcher = self._dispatcher
        cdef Py_ssize_t output_bytes = dispatcher.output_bytes()
        cdef int index, sharing = 0
        cdef int64_t gil_ns = 0
        if load(session, WATCHED):
            session.unwatch()
        store(session, IN_EXEC, True)
        store(session, TIME_US, None)
        write_array(&dispatcher.call.reply, count)
        for index in range(count):
            if index % MAX_BATCH_COMMANDS == 0 and count - index > 1:
                dispatcher.prefetch(queued + index, min(count - index, <int>MAX_BATCH_COMMANDS))
            if is_kind(queued + index, SCRIPT):
                self._scripts.run_nested(session, self._share, queued + index)
            else:
                if dispatcher.checks.marking:
                    dispatcher.checks.request_marker(<Command>queued[index].command, True)
                dispatcher.run(session, queued + index, IN_TRANSACTION)
            queued[index].nanoseconds = dispatcher.timing.count(session, queued + index)
            gil_ns += queued[index].nanoseconds
            if gil_ns > MAX_GIL_NS:
                gil_ns = 0
                let_threads_run()
            sharing += _is_metered(queued + index)
            if dispatcher.call.reply.size > MAX_REPLY_BYTES:
                dispatcher.queue_replies()
        store(session, IN_EXEC, False)
        exec_.reply_bytes = dispatcher.output_bytes() - output_bytes
        dispatcher.finish(exec_)
        cdef Py_ssize_t remainder = exec_.reply_bytes % max(sharing, 1)
        for index in range(count):  # the commands with keys share the size of the reply
            if _is_metered(queued + index):
                queued[index].reply_bytes = exec_.reply_bytes // sharing + remainder
                remainder = 0
                dispatcher.timing.meter_call(dispatcher.call.db, queued + index, queued[index].nanoseconds)
        dispatcher.serve_blocked()

    cdef bint _watch(self, session, Request* request) except -1:
        """WATCH or UNWATCH. Python deletes an expired key first."""
        cdef NativeDispatcher dispatcher = self._dispatcher
        cdef int position
        if not (is_kind(request, WATCH) or is_kind(request, UNWATCH)):
            return False
        if not dispatcher.allows(request, OUTERMOST):
            return False
        for position in range(1, request.argc):
            if dispatcher.is_due(request.argv[position]):
                return False
        if is_kind(request, UNWATCH):
            session.unwatch()
        elif not load(session, WATCHED_CHANGED):
            for position in range(1, request.argc):
                session.watch(to_bytes(request.argv[position]))
        cdef Py_ssize_t output_bytes = dispatcher.output_bytes()
        write_ok(&dispatcher.call.reply)
        request.reply_bytes = dispatcher.output_bytes() - output_bytes
        dispatcher.timing.meter_call(dispatcher.call.db, request, dispatcher.finish(request))
        return True


cdef inline bint _is_metered(const Request* request) noexcept:
    return (<Command>request.command).has_keys or is_kind(request, SCRIPT)


cdef inline Py_ssize_t _queued_bytes(const Request* request) noexcept:
    """At least what `Transaction.queue` counts."""
    return request.encoded.size + BYTES_PER_ARGUMENT * request.argc
