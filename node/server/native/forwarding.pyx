"""The compiled counterpart of `plain/plain_port.py`, for the commands that applications send all the time.

Like the compiled dispatcher, it can only allow a command. Python takes one that is refused, needs a new
upstream or has to wait, and every request that is NACKed.
"""

cimport cython
from libc.stdint cimport int64_t

from shoal.node.dataset.native.slots cimport slot_of
from shoal.node.resp.native.buffer cimport is_keyword, parse_integer, release, reserve, to_bytes
from shoal.node.resp.native.parser cimport parse_header
from shoal.node.server.native.attributes cimport Attribute, attribute, load, store
from shoal.node.server.native.commands cimport EXEC, HANDLER, MULTI, OTHER, REPORT, SCRIPT
from shoal.node.server.native.dispatch cimport MAX_REQUEST_BYTES
from shoal.node.server.native.permissions cimport Permissions
from shoal.node.server.native.requests cimport REFUSED, arguments_of, read, trim, unread

from shoal.node.resp.writer import encode_commands
from shoal.node.server.state import command_entry, transaction
from shoal.node.server.state.session import Session
from shoal.node.server.writes.pop_log import POPS

cdef Attribute TOTAL_COMMANDS = attribute(Session, "total_commands")
cdef Attribute USER = attribute(Session, "_user")
cdef Attribute RESTRICTED = attribute(Session, "restricted")
cdef Attribute LAST_ENTRY = attribute(Session, "last_entry")

cdef int ANY_SLOT = command_entry.ANY_SLOT, SEVERAL_SLOTS = command_entry.SEVERAL_SLOTS
cdef Py_ssize_t BYTES_PER_ARGUMENT = transaction.BYTES_PER_ARGUMENT
cdef bytes OK = b"+OK\r\n", QUEUED = b"+QUEUED\r\n"
cdef dict STRATEGIES = {
    "EVAL": BY_BODY, "EVAL_RO": BY_BODY, "EVALSHA": BY_DIGEST, "EVALSHA_RO": BY_DIGEST,
    "FCALL": SIMPLE, "FCALL_RO": SIMPLE, "MULTI": BEGIN, "EXEC": END, "PUBLISH": SIMPLE,
    "BLPOP": BLOCKING_POP, "BRPOP": BLOCKING_POP, "BLMPOP": BLOCKING_POP,
    "BLMOVE": BLOCKING, "BRPOPLPUSH": BLOCKING,
    "BZPOPMIN": BLOCKING, "BZPOPMAX": BLOCKING, "BZMPOP": BLOCKING,
    "XREAD": STREAM_READ, "XREADGROUP": STREAM_READ,
}

cdef enum:
    FIRST_KEY = 3  # of a script


@cython.final
cdef class Forwarder:
    def __cinit__(self, NativeDispatcher dispatcher not None, acl, forwarding):
        from shoal.node.server.plain import command_traits, transactions  # only a proxy loads them
        self._dispatcher = dispatcher
        self._acl = acl
        self._is_simple = command_traits.is_simple
        self._execute_watched = transactions.execute_watched
        self._gates = forwarding.context.gates
        self._config = forwarding.context.config
        self._scripts = forwarding.scripts
        self._routes = forwarding.routes
        self._owners = forwarding.routes.owners
        self._strategies = bytearray()
        self._splitter = Splitter(self._owners)

    def __dealloc__(self):
        release(&self._arguments)

    cdef bint forward(self, session, pipeline, Share* share) except -1:
        """Forward the next commands. Returns whether there were any that it could."""
        cdef pipelines.ClientPipeline client = <pipelines.ClientPipeline?>pipeline
        cdef Command last = None
        cdef Py_ssize_t earlier = share.count
        while client.fast_path_upstreams is not None and not pipelines.ClientPipeline.is_full(client):
            if not self._forward_next(client, share):
                break
            last = self._command
        if last is not None:
            store(session, LAST_ENTRY, last.entry)
            store(session, TOTAL_COMMANDS, <Py_ssize_t>load(session, TOTAL_COMMANDS) + share.count - earlier)
        trim(&self._arguments)
        return last is not None

    cdef bint allows_quick_turn(self, Share* share) except -1:
        """Whether Python can take the next command without a full turn.

        It can for commands about keys or the client. On a proxy, they touch only it and its upstreams.
        """
        command = self._dispatcher.peek(share)
        return command is not None and command.kind not in (OTHER, REPORT) and self._gates.interceptor is None

    cdef int receive(self, upstream, Slice data) except -1:
        if pipelines.UpstreamPipeline.receive(<pipelines.UpstreamPipeline?>upstream, to_bytes(data)):
            self._dispatcher.has_called_python = True

    cdef bint _forward_next(self, pipelines.ClientPipeline client, Share* share) except -1:
        cdef Share ahead = share[0]
        cdef Strategy strategy = self._read(&ahead)
        if strategy == BY_PYTHON or strategy == END:
            return False
        if strategy in (POP, BLOCKING_POP) and self._config.at_least_once_pops:
            return False
        cdef int slot = self._slot(client)
        if strategy == BEGIN:
            return slot != REFUSED and self._forward_transaction(client, share, ahead)
        if strategy == STREAM_READ and _may_have_block(&self._request):
            strategy = BLOCKING
        if strategy in (BLOCKING, BLOCKING_POP):
            # The only such read is XREAD, whose `$` needs `pin_stream_ids`.
            return self._command.is_write and self._send_blocking(client, slot, share, ahead)
        if slot == SEVERAL_SLOTS:
            if strategy != SPLIT or client.exclusive_slot >= 0:
                return False
            if self._command.may_grow and not self._config.cluster_plain_split_transactions:  # MSET
                return False
            if not self._splitter.send(client, &self._request):
                return False
            share[0] = ahead
            return True
        cdef int exclusive_slot = -1
        if slot == ANY_SLOT and not self._command.has_keys:
            slot = exclusive_slot = self._routes.nearest_slot
        if exclusive_slot != client.exclusive_slot and client.requests:
            return False
        if (upstream := self._upstream(client, slot)) is None or not self._has_script(upstream, strategy):
            return False
        _send(client, upstream, slot, self._command.is_write, share, &ahead)
        client.exclusive_slot = exclusive_slot
        return True

    cdef bint _forward_transaction(
        self, pipelines.ClientPipeline client, Share* share, Share ahead
    ) except -1:
        """Forward the transaction whose MULTI has just been read, if all of it has arrived."""
        cdef int slot, common = REFUSED
        cdef Py_ssize_t queued_bytes = 0
        cdef bint may_write = False
        cdef Strategy strategy
        upstream = None
        watch = client.watch
        if client.exclusive_slot >= 0 or (watch is not None and client.requests):
            return False
        if watch is not None:
            common, upstream = watch
        while (strategy := self._read(&ahead)) != END:
            if strategy == BY_PYTHON or strategy == BEGIN:
                return False
            slot = self._slot(client)
            if upstream is None:
                common = slot
                upstream = self._upstream(client, slot)
            if slot != common or upstream is None or not self._has_script(upstream, strategy):
                return False
            may_write |= self._command.is_write
            queued_bytes += self._request.encoded.size + BYTES_PER_ARGUMENT * self._request.argc
        if upstream is None or queued_bytes > MAX_REQUEST_BYTES:
            return False
        if self._request.argc > 1 or self._slot(client) == REFUSED:
            return False
        if watch is None:
            _send(client, upstream, common, may_write, share, &ahead).finish = _finish_transaction
        else:
            self._dispatcher.has_called_python = True
            self._execute_watched(client, _take_request(common, may_write, share, &ahead))
        return True

    cdef bint _send_blocking(
        self, pipelines.ClientPipeline client, int slot, Share* share, Share end
    ) except -1:
        """Send a blocking command. It runs alone, on the client's dedicated upstream."""
        if client.requests or client.fast_path_blocking_upstreams is None or not 0 <= slot < ANY_SLOT:
            return False
        if (upstream := client.fast_path_blocking_upstreams.get(self._owners[slot])) is None:
            return False
        _send(client, upstream, slot, True, share, &end).sent_ms = self._dispatcher._keyspace.steady_ms
        client.exclusive_slot = ANY_SLOT
        return True

    cdef Strategy _read(self, Share* share) except UNKNOWN:
        """Go past the next command, and make it `_request`."""
        cdef Py_ssize_t argc = _argument_count(share)
        if not argc:
            return BY_PYTHON
        cdef Slice* argv = <Slice*>reserve(&self._arguments, argc * sizeof(Slice))
        if not (read(share, &self._request, argv, argc) and self._dispatcher.identify(&self._request)):
            return BY_PYTHON
        command = self._command = <Command>self._request.command
        if command.index >= len(self._strategies):
            self._strategies += bytes(command.index + 1 - len(self._strategies))
        if not self._strategies[command.index]:
            self._strategies[command.index] = <int>self._strategy_for(command)
        cdef int strategy = self._strategies[command.index]
        return <Strategy>strategy if command.min_args <= argc <= command.max_args else BY_PYTHON

    cdef Strategy _strategy_for(self, Command command) except UNKNOWN:
        from shoal.node.server.plain.splitting import may_split  # only a proxy loads it
        name = command.entry.spec.name
        if command.kind not in (HANDLER, SCRIPT, MULTI, EXEC):
            return BY_PYTHON
        if name in STRATEGIES:
            return STRATEGIES[name]
        if not self._is_simple(command.entry):
            return BY_PYTHON
        if name in POPS:
            return POP
        is_built_in = command.run is not NULL or name == "JSON.MGET"  # their replies show how to merge them
        return SPLIT if is_built_in and may_split(command.entry) and not command.is_irregular else SIMPLE

    cdef int _slot(self, pipelines.ClientPipeline client) except -2:
        """Return the slot of the command, or REFUSED if its arguments or the ACL rules need Python."""
        cdef bint is_restricted = load(client.session, RESTRICTED)
        if client.database_slot >= 0 and not is_restricted:
            return client.database_slot
        cdef Command command = self._command
        if command.is_irregular and (is_restricted or command.has_keys):
            return self._slot_by_declaration(client)
        cdef const Slice* keys = self._request.argv + command.first_key
        cdef int64_t span = 0, step = command.key_step or 1, position = step
        if command.kind == SCRIPT:
            keys = self._request.argv + FIRST_KEY
            if not (parse_integer(keys[-1], &span) and 0 <= span <= self._request.argc - FIRST_KEY):
                return REFUSED
        elif command.has_keys:
            span = command.key_count or self._request.argc - command.first_key - command.after_keys
        if is_restricted:
            user = load(client.session, USER)
            if user.compiled is None:
                user.compiled = Permissions(user, self._acl.catalog, self._dispatcher.commands.all)
            if not (<Permissions?>user.compiled).allows(command, keys, span, step):
                return REFUSED
        if client.database_slot >= 0:
            return client.database_slot
        cdef int slot = slot_of(keys[0]) if span else ANY_SLOT
        while position < span:
            if slot_of(keys[position]) != slot:
                return SEVERAL_SLOTS
            position += step
        return slot

    cdef int _slot_by_declaration(self, pipelines.ClientPipeline client) except -2:
        entry = self._command.entry
        argv = arguments_of(self._request.argv, self._request.argc)
        if load(client.session, RESTRICTED):
            if self._acl.denial(load(client.session, USER), entry.spec, argv) is not None:
                return REFUSED
        return client.database_slot if client.database_slot >= 0 else entry.slot(argv)

    cdef object _upstream(self, pipelines.ClientPipeline client, int slot):
        return client.fast_path_upstreams.get(self._owners[slot]) if 0 <= slot < ANY_SLOT else None

    cdef bint _has_script(self, upstream, Strategy strategy) except -1:
        """Whether `ScriptRegistry` has nothing to do but to note the use."""
        if strategy != BY_BODY and strategy != BY_DIGEST:
            return True
        digest = to_bytes(self._request.argv[1])
        if strategy == BY_BODY:
            digest = (<dict?>self._scripts.digests).get(digest)
        if digest in (from_eval := self._scripts.from_eval):
            from_eval.move_to_end(digest)
        return digest is not None if strategy == BY_BODY else digest in upstream.scripts


cdef bint _may_have_block(const Request* request) noexcept:
    cdef int position
    for position in range(1, request.argc):
        if is_keyword(request.argv[position], b"block"):
            return True
    return False


cdef Py_ssize_t _argument_count(const Share* share) except -1:
    """Return the number of arguments of the next command, or 0 if it cannot be complete."""
    cdef Slice rest = unread(share)
    cdef Py_ssize_t count = 0
    if share.count == share.max_count:
        return 0
    if share.parsed is not NULL:
        return len((<object>share.parsed)[share.count])
    if parse_header(rest.data, rest.data + rest.size, c'*', &count) is NULL or count > rest.size:
        return 0
    return count


cdef pipelines.Request _send(
    pipelines.ClientPipeline client, upstream, int slot, bint may_write, Share* share, const Share* end
):
    """Send the commands up to `end` as one request, and go past them."""
    cdef pipelines.Request sent = _take_request(slot, may_write, share, end)
    pipelines.ClientPipeline.add(client, sent)
    pipelines.UpstreamPipeline.send(<pipelines.UpstreamPipeline?>upstream, sent)
    return sent


cdef pipelines.Request _take_request(int slot, bint may_write, Share* share, const Share* end):
    """Make one request of the commands up to `end`, and go past them."""
    cdef pipelines.Request sent = pipelines.Request.__new__(pipelines.Request)
    cdef Py_ssize_t index
    if share.parsed is NULL:
        sent.data = to_bytes(Slice(share.data.data + share.size, end.size - share.size))
    else:
        parsed = <object>share.parsed
        sent.data = encode_commands([parsed[index] for index in range(share.count, end.count)])
    sent.slot = slot
    sent.may_write = may_write
    sent.count = end.count - share.count
    share[0] = end[0]
    return sent


def _finish_transaction(pipelines.Request request not None):
    """Return the replies of a transaction. An error moves to EXEC, as if the proxy had queued it."""
    cdef bytes replies = request.reply
    cdef Py_ssize_t at = 0, end = len(OK) + (request.count - 2) * len(QUEUED)
    while at < end < len(replies) and replies[at] == c'+':
        at += len(QUEUED) if at else len(OK)
    if at == end and replies[at] != c'-':
        return replies
    from shoal.node.server.plain.transactions import outcome_of  # only a proxy loads it
    return OK + QUEUED * (request.count - 2) + outcome_of(replies)
