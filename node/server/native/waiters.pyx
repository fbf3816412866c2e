"""Blocks a client for a compiled handler, and serves it with that handler. `blocked_on_keys.py` says when.

How it arises: a worker blocks and wakes once for each job. Python code would double the cost of that job.
The rule: a client is served by running its command again. The handler then replies, or asks to wait again,
and the client keeps its place. Python serves it if the handler declines, or if a gate is closed for it.
Why it is safe: both languages use the same queues and the same loop, whichever has blocked the client.
"""

cimport cython
from libc.stdint cimport int64_t

from shoal.node.commands.native.call cimport MAX_COPIED_BYTES
from shoal.node.dataset.native.slots cimport slot_of
from shoal.node.resp.native.buffer cimport Slice, release, reserve, slice_of, to_bytes
from shoal.node.server.native.attributes cimport Attribute, attribute, load, store
from shoal.node.server.native.commands cimport HANDLER
from shoal.node.server.native.handler_call cimport call_handler
from shoal.node.server.native.output cimport send_bytes
from shoal.node.server.native.requests cimport arguments_of

from shoal.node.commands.call import KeyWait
from shoal.node.server.native.blocked_on_keys import WaitingForKeys
from shoal.node.server.state.command_entry import CommandEntry
from shoal.node.server.state.session import Session

cdef Attribute DB = attribute(Session, "db")
cdef Attribute RESP = attribute(Session, "resp")
cdef Attribute BLOCKED = attribute(Session, "blocked")
cdef Attribute LAST_ENTRY = attribute(Session, "last_entry")
cdef Attribute RESTRICTED = attribute(Session, "restricted")
cdef Attribute TRACKER = attribute(Session, "_tracker")
cdef Attribute PARSER = attribute(Session, "parser")
cdef Attribute PENDING = attribute(Session, "pending")
cdef Attribute READ_AHEAD = attribute(Session, "read_ahead")
cdef Attribute ARGV = attribute(WaitingForKeys, "argv")
cdef Attribute AGAIN = attribute(WaitingForKeys, "again")
cdef Attribute WAIT = attribute(WaitingForKeys, "wait")
cdef Attribute KEYS = attribute(KeyWait, "keys")
cdef Attribute NANOSECONDS = attribute(CommandEntry, "nanoseconds")

cdef enum:
    MAX_ARGUMENTS = 1024


@cython.final
cdef class Waiters:
    """`block` and `serve` return whether they may have left work for the end of the turn."""

    def __cinit__(
        self, runner, NativeCall call, Commands commands, Checks checks, Timing timing, Writes writes
    ):
        self._runner = runner
        self._checks = checks
        self._on_keys = <BlockedOnKeys?>runner.blocked_on_keys
        self._call = call
        self._commands = commands
        self._timing = timing
        self._writes = writes
        self._retry_in_python = runner.retry
        self._retry_compiled = self._retry

    def __dealloc__(self):
        release(&self._arguments)

    cdef bint block(self, session, const Request* request) except -1:
        """Block the client whose handler has set `call.wait`."""
        wait = self._call.wait
        again = self._call.again
        argv = arguments_of(request.argv, request.argc)
        self._call.wait = self._call.again = None
        store(session, LAST_ENTRY, (<Command>request.command).entry)
        self._on_keys.has_left_work = False
        self._on_keys.block(session, wait)
        blocked = load(session, BLOCKED)
        store(blocked, ARGV, argv)
        store(blocked, AGAIN, again or argv)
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
        if load(session, DB) is not call.db or self._writes.is_exporting or _needs_more(session):
            return None
        if not (self._read(session, &request) and self._allows(session, &request)):
            return None
        if self._on_keys.has_left_work:
            call.refresh()
        cdef Py_ssize_t replied = call.reply.size  # the replies of the client that has woken this one
        cdef int resp = call.resp
        call.resp = load(session, RESP)
        has_finished = self._run(session, &request)
        call.reply.size = replied
        call.resp = resp
        call.wait = None
        call.again = None
        call.publish()
        return has_finished

    cdef bint _read(self, session, Request* request) except -1:
        """Make a request of the blocked command. It has no size, because that has been counted.

        A read that Python has blocked cannot run again, because it would take `$` for a later entry.
        """
        blocked = load(session, BLOCKED)
        cdef list argv = load(blocked, AGAIN) or load(blocked, ARGV)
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
        request.command = <void*>command
        request.argv = slices
        request.argc = len(argv)
        request.slot = slot_of(slice_of(<bytes?>load(load(blocked, WAIT), KEYS)[0]))
        request.encoded = Slice(NULL, 0)
        return command.is_write or load(blocked, AGAIN) is not None

    cdef bint _allows(self, session, const Request* request) except -1:
        """Turn the dispatcher's checks to the waiting client, and then back to the one that has woken it."""
        waking = self._checks._session
        self._checks.begin_client(session)
        try:
            return self._checks.is_open(<Command>request.command) and self._is_permitted(session, request)
        finally:
            self._checks.begin_client(waking)

    cdef bint _is_permitted(self, session, const Request* request) except -1:
        """The user's rules may have changed during the wait."""
        if not load(session, RESTRICTED):
            return True
        cdef Slice[MAX_ARGUMENTS] slices
        cdef Py_ssize_t index
        wait = load(session, BLOCKED).wait
        keys = wait.keys if wait.destination is None else (*wait.keys, wait.destination)
        if len(keys) > MAX_ARGUMENTS:
            return False
        for index, key in enumerate(keys):
            slices[index] = slice_of(<bytes?>key)
        return self._checks.allows_keys(<Command>request.command, slices, len(keys))

    cdef object _run(self, session, Request* request):
        """`CommandRunner.retry`. The result is that of `_retry`."""
        cdef NativeCall call = self._call
        cdef Command command = <Command>request.command
        cdef Py_ssize_t replied = call.reply.size
        cdef int64_t changes = call.changes, began_ns = self._timing.now_ns()
        call.can_wait = True
        call.may_attach = False
        try:
            if not call_handler(call, request, &self._on_keys.has_left_work):
                return None
        except Exception as error:
            self._on_keys.has_left_work = True
            self._runner.finish_blocked(session, self._runner.failed(command.entry, error))
            return True
        if call.changes != changes and call.is_propagating:
            self._writes.record(call, request, session, True)
            self._writes.finish(session, command)
        request.nanoseconds = self._timing.now_ns() - began_ns
        request.reply_bytes = call.reply.size - replied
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
        if size > MAX_COPIED_BYTES:
            self._runner.replies.command_logs.record_reply(session, blocked.argv, size)
        self._timing.meter_call(self._call.db, request, request.nanoseconds)


cdef bint _needs_more(session) except -1:
    """Whether invalidations or commands may follow the reply. See `Replies.send` and `Session.has_input`."""
    if load(session, TRACKER) is not None:
        return True
    return load(session, PENDING) or load(session, READ_AHEAD) or load(session, PARSER).has_more
