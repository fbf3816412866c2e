"""Runs the queries that this node's clients and timers put to all shards.

A query, such as FT.SEARCH, has a `part` that each shard computes and a `merge` of the answers. One that is
`by_slot` must cover each slot exactly once. Any other runs once on each primary. One that `is_patient` does
not time out while healthy shards work on it.
"""

from __future__ import annotations

from collections.abc import Sequence
from traceback import format_exc
from typing import NamedTuple

from shoal.cluster.effects import Level
from shoal.cluster.slot_sets import ALL_SLOTS
from shoal.cluster.state.view import ClusterView
from shoal.node.commands.shard_query import Answers, ShardQuery
from shoal.node.resp.replies import NO_REPLY, CommandError, Reply
from shoal.node.server.clients.blocked_clients import BlockedClients
from shoal.node.server.cluster.peer_links import PeerLinks, reply_timeout_ms
from shoal.node.server.cluster.shard_queries.channels import Channels
from shoal.node.server.cluster.shard_queries.scatter_gather import (
    MAX_RETRY_MS,
    ScatterGather,
    is_working_primary,
)
from shoal.node.server.cluster.shard_queries.scope import serves_reads
from shoal.node.server.state.client_state import Blocked, BlockReason
from shoal.node.server.state.command_table import CommandTable
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.effects import AdvancePeerTasks
from shoal.node.server.state.session import Session

CANNOT_WAIT = "ERR This command needs other nodes, so it cannot run in a transaction or a script"
CLUSTER_DOWN = "CLUSTERDOWN The cluster is down"


class _Waiting(NamedTuple):
    session: Session | None
    """None for a timer."""
    blocked: Blocked | None
    """The client's wait. If its session no longer has this one, the client has left."""
    is_write: bool


class ShardQueries:
    """Coordinates scatter-gather queries.

    This node asks itself over the network too. So every answer passes the same checks.
    """

    def __init__(
        self,
        context: ServerContext,
        view: ClusterView,
        links: PeerLinks,
        table: CommandTable,
        blocked: BlockedClients,
    ) -> None:
        self._context = context
        self._view = view
        self._table = table
        self._blocked = blocked
        self._channels = Channels(context, links)
        self._waiting: dict[ScatterGather, _Waiting] = {}

    def ask(
        self, session: Session | None, query: ShardQuery, readable: Sequence[bytes], writable: Sequence[bytes]
    ) -> Reply:
        """Start a query on all shards.

        Return the reply if this node alone can answer, or block the client. A timer has no session, and its
        reply is dropped.

        `readable` and `writable` are the client's ACL key patterns. A transaction or script cannot block, so
        it gets an error, or only this node's part if the query allows that.
        """
        context = self._context
        if query.by_slot and not serves_reads(context):
            raise CommandError(CLUSTER_DOWN)
        blocked = None if session is None else session.blocked  # set if the merge of another query asks
        if blocked is None and self._can_answer_alone(session, query):
            return query.merge(Answers([query.part()]))
        if session is not None and session.db.index and query.by_slot:
            raise CommandError("ERR This command needs other nodes, so it works only in database 0")
        if session is not None and session.in_exec:
            if query.by_slot or not query.allows_partial:
                raise CommandError(CANNOT_WAIT)
            answers = Answers([query.part()])
            answers.is_complete = False
            return query.merge(answers)
        timeout_ms = query.timeout_ms or reply_timeout_ms(context)
        gather = ScatterGather(query, readable, writable, context.keyspace.steady_ms, timeout_ms)
        if session is not None and blocked is None:
            blocked = Blocked(BlockReason.SHARDS)
            self._blocked.block(session, blocked)
        self._waiting[gather] = _Waiting(session, blocked, self._table.find(list(query.command)).is_write)
        self._send_due(gather)
        if len(self._waiting) == 1:
            context.effects.append(AdvancePeerTasks())  # from then on, `advance` asks for its next call
        return NO_REPLY

    def _can_answer_alone(self, session: Session | None, query: ShardQuery) -> bool:
        """Whether this node can answer a query without asking another.

        It must be the only primary or, for a query by slot, its shard must have all slots with none
        migrating. A replica answers only a client that has sent READONLY.
        """
        view = self._view
        myself = self._view.myself
        if not query.by_slot:
            has_peers = any(node.slot_count or is_working_primary(node) for node in view.others())
            return myself.is_primary and not has_peers
        if myself.shard_primary.slot_bits != ALL_SLOTS or view.migrating_bits:
            return False
        if myself.is_primary:
            return not self._context.gates.paused_slots
        return session is not None and session.client.readonly and not view.handoffs

    def advance(self) -> int | None:
        """Process the shards' replies, retry, and finish the queries that are done or overdue.

        Returns the delay before the next call, or None when idle.
        """
        now_ms = self._context.keyspace.steady_ms
        self._channels.advance()
        for gather, waiting in list(self._waiting.items()):
            if waiting.session is not None and waiting.session.blocked is not waiting.blocked:
                self._forget(gather)  # the client has left
                continue
            gather.extend_deadline_after_stall(now_ms)
            if gather.query.is_patient and gather.is_running_on_shards(now_ms):
                gather.deadline_ms = now_ms + reply_timeout_ms(self._context)
            if now_ms < gather.deadline_ms:
                self._send_due(gather)
            elif not gather.is_done:
                gather.time_out()
            if gather.is_done or now_ms >= gather.deadline_ms:
                self._finish(gather, waiting.session)
        if not self._waiting:
            return None
        due_ms = min(
            min(each.deadline_ms, each.retry_at_ms) if each.must_retry else each.deadline_ms
            for each in self._waiting
        )
        return min(max(due_ms - now_ms, 1), MAX_RETRY_MS)  # a failover causes no event here

    def _send_due(self, gather: ScatterGather) -> None:
        """Send the requests of a query that are due: the first ones, and later those to be retried."""
        for request in gather.next_requests(self._view, self._context.keyspace.steady_ms):
            self._channels.ask(request, is_write=self._waiting[gather].is_write)

    def _forget(self, gather: ScatterGather) -> None:
        """Stop tracking a query, and mark it so that its channels know that nobody waits for it."""
        del self._waiting[gather]
        gather.is_abandoned = True

    def _finish(self, gather: ScatterGather, session: Session | None) -> None:
        """End a query and reply to its client, unless the merge has started another query."""
        self._forget(gather)
        reply = self._reply_to(gather)
        if session is not None and reply is not NO_REPLY:
            self._blocked.end_wait(session, reply)

    def _reply_to(self, gather: ScatterGather) -> Reply:
        """Merge the shards' answers into the client's reply, or return the query's error."""
        query = gather.query
        answers = gather.answers
        has_partial_reply = query.allows_partial and (answers or not query.by_slot)
        if gather.error is not None and not has_partial_reply:
            return gather.error
        try:
            return query.merge(answers)
        except CommandError as error:
            return error
        except Exception:
            self._context.log(Level.WARNING, f"The answers of the shards cannot be merged\n{format_exc()}")
            return CommandError("ERR internal error while merging the answers of the shards, see the log")
