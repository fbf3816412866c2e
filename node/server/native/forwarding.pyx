"""The compiled counterpart of `plain/plain_port.py`, for commands that go to one primary as they are.

Like the compiled dispatcher, it can only allow a command. Python takes one that is refused, has to be split,
needs a new link or has to wait.
"""

cimport cython

from shoal.node.dataset.native.slots cimport slot_of
from shoal.node.resp.native.buffer cimport to_bytes
from shoal.node.server.native cimport pipelines
from shoal.node.server.native.attributes cimport Attribute, attribute, load, store
from shoal.node.server.native.commands cimport HANDLER
from shoal.node.server.native.permissions cimport Permissions
from shoal.node.server.native.requests cimport REFUSED, read

from shoal.node.resp.writer import encode_command
from shoal.node.server.state.session import Session

cdef Attribute USER = attribute(Session, "_user")
cdef Attribute RESTRICTED = attribute(Session, "restricted")
cdef Attribute LAST_ENTRY = attribute(Session, "last_entry")

cdef enum:
    UNKNOWN, SIMPLE, NOT_SIMPLE


@cython.final
cdef class Forwarder:
    def __cinit__(self, NativeDispatcher dispatcher not None, acl, list owners not None, is_simple):
        self._dispatcher, self._acl, self._owners, self._is_simple = dispatcher, acl, owners, is_simple
        self._simple = bytearray()

    cdef bint forward(self, session, pipeline, Share* share) except -1:
        """Forward the next commands. Returns whether there were any that it could."""
        cdef pipelines.ClientPipeline client = <pipelines.ClientPipeline?>pipeline
        cdef pipelines.Request sent
        cdef Share ahead = share[0]
        cdef Request request
        cdef Command command, last = None
        cdef int slot
        while client.links is not None and not pipelines.ClientPipeline.is_full(client):
            if not read(&ahead, &request, self._arguments, MAX_NESTED_ARGUMENTS):
                break
            if not self._dispatcher.identify(&request):
                break
            command = <Command>request.command
            if not self._may_forward(command, request.argc):
                break
            slot = self._slot(session, command, &request, client.home_slot)
            if slot == REFUSED or (link := client.links.get(self._owners[slot])) is None:
                break
            sent = pipelines.Request.__new__(pipelines.Request)
            if share.parsed is NULL:
                sent.data = to_bytes(request.encoded)
            else:
                sent.data = encode_command((<object>share.parsed)[share.count])
            sent.slot, sent.may_write, sent.count = slot, command.is_write, 1
            pipelines.ClientPipeline.add(client, sent)
            pipelines.LinkPipeline.send(<pipelines.LinkPipeline?>link, sent)
            share[0], last = ahead, command
        if last is not None:
            store(session, LAST_ENTRY, last.entry)
        return last is not None

    cdef int receive(self, link, Slice data) except -1:
        if pipelines.LinkPipeline.receive(<pipelines.LinkPipeline?>link, to_bytes(data)):
            self._dispatcher.has_called_python = True

    cdef bint _may_forward(self, Command command, Py_ssize_t argc) except -1:
        if command.index >= len(self._simple):
            self._simple += bytes(command.index + 1 - len(self._simple))
        if self._simple[command.index] == UNKNOWN:
            is_simple = command.kind == HANDLER and self._is_simple(command.entry)
            self._simple[command.index] = SIMPLE if is_simple else NOT_SIMPLE
        return self._simple[command.index] == SIMPLE and command.min_args <= argc <= command.max_args

    cdef int _slot(self, session, Command command, const Request* request, int home_slot) except -2:
        """Also checks the ACL rules. In a whole database, only those need the keys."""
        cdef bint is_restricted = load(session, RESTRICTED)
        if home_slot >= 0 and not is_restricted:
            return home_slot
        if command.is_irregular:
            return REFUSED
        cdef const Slice* keys = request.argv + command.first_key
        cdef Py_ssize_t span = command.key_count or request.argc - command.first_key - command.after_keys
        cdef Py_ssize_t position = command.key_step
        if is_restricted:
            user = load(session, USER)
            if user.compiled is None:
                user.compiled = Permissions(user, self._acl.catalog, self._dispatcher.commands.all)
            if not (<Permissions?>user.compiled).allows(command, keys, span, command.key_step or 1):
                return REFUSED
        if home_slot >= 0:
            return home_slot
        cdef int slot = slot_of(keys[0])
        while 0 < position < span:
            if slot_of(keys[position]) != slot:
                return REFUSED
            position += command.key_step
        return slot
