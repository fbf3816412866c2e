"""Reads REPLCONF ACK. The reference is `replconf`.

In durable mode or with WAIT, every other turn has one. Python's dispatcher would make that a full turn.
"""

cimport cython
from libc.stdint cimport int64_t
from libc.string cimport memcmp

from shoal.node.resp.native.buffer cimport Slice, literal, parse_integer
from shoal.node.server.native.commands cimport Command
from shoal.node.server.native.requests cimport REFUSED, Request, read, skip

from shoal.node.server.clients.blocked_on_replicas import end_waits
from shoal.node.server.state.client_state import BlockReason
from shoal.node.server.writes.replica import ReplicaState

cdef object ONLINE = ReplicaState.ONLINE

cdef enum:
    MAX_ARGUMENTS = 7
    ABSENT = -1


@cython.final
cdef class Acknowledgments:
    def __cinit__(self, server, NativeDispatcher dispatcher not None):
        self._server = server
        self._replication = server.replication
        self._dispatcher = dispatcher
        self._keyspace = server.keyspace
        self._replicas = server.replication.stream.attached
        self._waiting = server.blocked.by_reason(BlockReason.WAIT)

    cdef bint run(self, session, Share* share) except -1:
        """Run a replica's next command if it is `REPLCONF ACK offset [FACK offset] [MARKER sequence]`."""
        cdef NativeDispatcher dispatcher = self._dispatcher
        cdef Slice[MAX_ARGUMENTS] argv
        cdef Request request
        cdef Share ahead = share[0]
        if not (read(&ahead, &request, argv, MAX_ARGUMENTS) and dispatcher.identify(&request)):
            return False
        cdef Command command = <Command>request.command
        cdef int position = 1
        cdef int64_t offset = _option(&request, &position, literal(b"ACK"))
        cdef int64_t synced_offset = _option(&request, &position, literal(b"FACK"))
        cdef int64_t sequence = _option(&request, &position, literal(b"MARKER"))
        if offset == ABSENT or position != request.argc or not command.is_replconf:
            return False
        for replica in self._replicas:
            if replica.session is session and replica.state is ONLINE:
                break
        else:
            return False
        if not self.is_current:
            self._is_awaited = self._server.awaits_acknowledgments
            self.is_current = True
        if self._is_awaited:
            return False
        dispatcher.enter(session, share)
        if dispatcher.tracker is not None or session.transaction is not None:
            return False
        if dispatcher.checks.check_as_client(command, argv, request.argc) == REFUSED:
            return False
        skip(share, &request)
        request.spans_slots = False
        request.reply_bytes = 0
        dispatcher.finish(&request)
        if synced_offset != ABSENT:
            replica.synced_offset = synced_offset
        if sequence != ABSENT and (durable := self._server.durable) is not None:
            if durable.confirmations is not None:
                durable.confirmations.acknowledge(replica, sequence)
        replica.acked_offset = max(replica.acked_offset, offset)
        replica.has_acknowledged = True
        replica.last_seen_ms = self._keyspace.steady_ms
        if self._waiting:
            dispatcher.publish()
            self._server.tracking.running = session  # as in any command, their next ones wait for a turn
            end_waits(self._server.blocked)
            self._server.tracking.running = None
            dispatcher.has_called_python = True
            dispatcher.is_share_over = False
        return True


cdef int64_t _option(const Request* request, int* position, Slice name) noexcept:
    """If this option is next, go past it and return its number."""
    cdef int64_t number
    if position[0] + 2 > request.argc:
        return ABSENT
    cdef const Slice* argv = request.argv + position[0]
    if argv[0].size != name.size or memcmp(argv[0].data, name.data, name.size):
        return ABSENT
    if not parse_integer(argv[1], &number) or number < 0:
        return ABSENT
    position[0] += 2
    return number
