"""Blocks a client for a compiled handler, and serves it with that handler. `blocked_on_keys.py` says when.

How it arises: a worker blocks and wakes once for each job. Python code would double the cost of that job.
The rule: a client is served by running its command again. The handler then replies, or asks to wait again,
and the client keeps its place. Python serves it if the handler declines, or if its state is special.
Why it is safe: both languages use the same queues and the same loop, whichever has blocked the client.
"""

cimport cython
from libc.stdint cimport int64_t

from shoal.node.commands.native.call cimport DECLINED
from shoal.node.dataset.native.slots cimport slot_of
from shoal.node.resp.native.buffer cimport Slice, release, reserve, slice_of, to_bytes
from shoal.node.server.native.attributes cimport Attribute, attribute, load, store
from shoal.node.server.native.commands cimport HANDLER
from shoal.node.server.native.output cimport send_bytes
from shoal.node.server.native.permissions cimport Permissions
from shoal.node.server.native.requests cimport arguments_of

from functools import partial

from shoal.node.server.native.blocked_on_keys import run_again
from shoal.node.server.state.client_state import ReplyMode
from shoal.node.server.state.command_entry import CommandEntry
from shoal.node.server.state.session import Session

cdef Attribute DB = attribute(Session, "db")
cdef Attribute RESP = attribute(Session, "resp")
cdef Attribute BLOCKED = attribute(Session, "blocked")
cdef Attribute LAST_ENTRY = attribute(Session, "last_entry")
cdef Attribute RESTRICTED = attribute(Session, "restricted")
cdef Attribute TRACKER = attribute(Session, "_tracker")
cdef Attribute ASKING = attribute(Session, "_asking")
cdef Attribute REPLY_MODE = attribute(Session, "_reply_mode")
cdef Attribute NANOSECONDS = attribute(CommandEntry, "nanoseconds")

cdef object REPLIES_ON = ReplyMode.ON

cdef enum:
    MAX_ARGUMENTS = 1024


@cython.final
cdef class Waiters:
    """`block` and `serve` return whether they may have left work for the end of the turn."""

    def __cinit__(self, runner, NativeCall call, Commands commands, Timing timing, Writes writes):
        self._runner, self._on_keys = runner, <BlockedOnKeys?>runner.blocked_on_keys
        self._call, self._commands, self._timing, self._writes = call, commands, timing, writes
        self._retry_in_python, self._retry_compiled = runner.retry, self._retry

    def __dealloc__(self):
        release(&self._arguments)

    cdef bint block(self, session, const Request* request) except -1:
        """Block the client whose handler has set `call.wait`."""
        wait, again, argv = self._call.wait, self._call.again, arguments_of(request.argv, request.argc)
        self._call.wait = self._call.again = None
        wait.serve = partial(run_again, session, again or argv)
        store(session, LAST_ENTRY, (<Command>request.command).entry)
        self._on_keys.has_left_work = False
        self._on_keys.block(session, wait)
        blocked = load(session, BLOCKED)
        blocked.argv, blocked.again = argv, again or argv
        return self._on_keys.has_left_work

    cdef bint serve(self) except -1:
        """Serve the clients of the ready keys."""
        self._on_keys.has_left_work = False
        self._call.publish()
        self._on_keys.serve(self._retry_in_python, self._retry_compiled)
        if self._on_keys.has_left_work:
            self._call.refresh()
        return self._on_keys.has_left_work

    def _retry(self, session):
        """See `CompiledRetry`."""
        cdef NativeCall call = self._call
        cdef Request request
        if load(session, DB) is not call.db or self._writes.is_exporting or not _is_ordinary(session):
            return None
        if not (self._read(session, &request) and self._is_permitted(session, &request)):
            return None
        if self._on_keys.has_left_work:
            call.refresh()
        cdef Py_ssize_t replied = call.reply.size  # the replies of the client that has woken this one
        cdef int resp = call.resp
        call.resp = load(session, RESP)
        has_finished = self._run(session, &request)
        call.reply.size, call.resp, call.wait, call.again = replied, resp, None, None
        call.publish()
        return has_finished

    cdef bint _read(self, session, Request* request) except -1:
        """Make a request of the blocked command. It has no size, because that has been counted.

        A read that Python has blocked cannot run again, because it would take `$` for a later entry.
        """
        blocked = load(session, BLOCKED)
        cdef list argv = blocked.again or blocked.argv
        if not 0 < len(argv) <= MAX_ARGUMENTS:
            return False
        cdef Slice* slices = <Slice*>reserve(&self._arguments, len(argv) * sizeof(Slice))
        cdef Py_ssize_t index
        for index, word in enumerate(argv):
            if type(word) is not bytes:
                return False
            slices[index] = slice_of(<bytes>word)
        command = self._commands.find(slices[0])
        if command is None or command.run is NULL or command.kind != HANDLER:
            return False
        request.command, request.argv, request.argc = <void*>command, slices, len(argv)
        request.slot, request.encoded = slot_of(slice_of(<bytes?>blocked.wait.keys[0])), Slice(NULL, 0)
        return command.is_write or blocked.again is not None

    cdef bint _is_permitted(self, session, const Request* request) except -1:
        """The user's rules may have changed during the wait."""
        if not load(session, RESTRICTED):
            return True
        cdef Slice[MAX_ARGUMENTS] slices
        cdef Py_ssize_t index
        permissions, wait = session.user.compiled, load(session, BLOCKED).wait
        keys = wait.keys if wait.destination is None else (*wait.keys, wait.destination)
        if permissions is None or len(keys) > MAX_ARGUMENTS:
            return False
        for index, key in enumerate(keys):
            slices[index] = slice_of(<bytes?>key)
        return (<Permissions?>permissions).allows(<Command>request.command, slices, len(keys), 1)

    cdef object _run(self, session, Request* request):
        """`CommandRunner.retry`. The result is that of `_retry`."""
        cdef NativeCall call = self._call
        cdef Command command = <Command>request.command
        cdef Py_ssize_t replied = call.reply.size
        cdef int64_t changes = call.changes, began_ns = self._timing.now_ns()
        call.argv, call.argc, call.slot, call.can_wait = request.argv, request.argc, request.slot, True
        call.may_attach = False
        call.propagated.size, call.more_propagated, call.has_uncounted_change = 0, 0, False
        try:
            if command.run(call) == DECLINED:
                return None
            call.recount()
            call.publish()
            if call.records:
                call.report()
                self._on_keys.has_left_work |= bool(call.observed or call.observed_bookkeeping)
        except Exception as error:
            self._on_keys.has_left_work = True
            self._runner.finish_blocked(session, self._runner.failed(command.entry, error))
            return True
        if call.changes != changes and call.is_propagating:
            self._writes.record(call, request, session, True)
            self._writes.finish(session, command)
        request.nanoseconds, request.reply_bytes = self._timing.now_ns() - began_ns, call.reply.size - replied
        store(command.entry, NANOSECONDS, load(command.entry, NANOSECONDS) + request.nanoseconds)
        if call.wait is None:
            self._reply(session, request)
        return call.wait is None

    cdef int _reply(self, session, const Request* request) except -1:
        """Unblock the client, queue the reply that ends `call.reply`, and measure the command."""
        cdef Buffer* replies = &self._call.reply
        cdef Py_ssize_t size = request.reply_bytes
        blocked = self._on_keys.clients.forget(session)
        if send_bytes(session, to_bytes(Slice(replies.data + replies.size - size, size))):
            self._on_keys.has_left_work = True
        if request.nanoseconds >= self._timing._slow_after_ns:
            entry = (<Command>request.command).entry
            self._runner.timer.record_slow(session, entry, blocked.argv, request.nanoseconds // 1000)
        command_logs = self._runner.replies.command_logs
        if size >= command_logs.reply_bytes:
            command_logs.record_reply(session, blocked.argv, size)
        self._timing.meter_call(self._call.db, request, request.nanoseconds)


cdef bint _is_ordinary(session) except -1:
    """Whether the reply is all that the client needs. See `Replies.send` and `Session.has_input`."""
    return (
        load(session, TRACKER) is None
        and load(session, REPLY_MODE) is REPLIES_ON
        and not (load(session, ASKING) or session.pending or session.read_ahead or session.parser.has_more)
    )
