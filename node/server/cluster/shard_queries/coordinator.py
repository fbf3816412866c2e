"""Runs the queries that this node's clients and timers put to all shards."""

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
from shoal.node.server.cluster.shard_queries.gathering import MAX_RETRY_MS, Gathering, is_working_primary
from shoal.node.server.cluster.shard_queries.scope import serves_reads
from shoal.node.server.state.client_state import Blocked, BlockReason
from shoal.node.server.state.command_table import CommandTable
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.effects import AdvanceMigrations
from shoal.node.server.state.session import Session

CANNOT_WAIT = "ERR This command needs other nodes, so it cannot run in a transaction or a script"
CLUSTER_DOWN = "CLUSTERDOWN The cluster is down"


class _Waiting(NamedTuple):
    session: Session | None
    """None for a timer."""
    blocked: Blocked | None
    is_write: bool


class ShardQueries:
    """This node asks itself over the network too. So every answer passes the same gates."""

    def __init__(
        self,
        context: ServerContext,
        view: ClusterView,
        links: PeerLinks,
        table: CommandTable,
        blocked: BlockedClients,
    ) -> None:
        self._context, self._view, self._table, self._blocked = context, view, table, blocked
        self._channels = Channels(context, links)
        self._waiting: dict[Gathering, _Waiting] = {}

    def ask(
        self, session: Session | None, query: ShardQuery, readable: Sequence[bytes], writable: Sequence[bytes]
    ) -> Reply:
        """Return the reply, or block the client. A timer has no session, and its reply is dropped."""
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
        gathering = Gathering(query, readable, writable, context.keyspace.steady_ms, timeout_ms)
        if session is not None and blocked is None:
            self._blocked.block(session, blocked := Blocked(BlockReason.SHARDS))
        self._waiting[gathering] = _Waiting(session, blocked, self._table.find(list(query.command)).is_write)
        self._send_due(gathering)
        if len(self._waiting) == 1:
            context.effects.append(AdvanceMigrations())  # from then on, `advance` asks for its next call
        return NO_REPLY

    def _can_answer_alone(self, session: Session | None, query: ShardQuery) -> bool:
        view, myself = self._view, self._view.myself
        if not query.by_slot:
            has_peers = any(node.slot_count or is_working_primary(node) for node in view.others())
            return myself.is_primary and not has_peers
        if myself.shard_primary.slot_bits != ALL_SLOTS or view.migrating_bits:
            return False
        if myself.is_primary:
            return not self._context.gates.paused_slots
        return session is not None and session.client.readonly and not view.handoffs

    def advance(self) -> int | None:
        """Take the replies and go on. Returns the delay before the next call, or None when idle."""
        now_ms = self._context.keyspace.steady_ms
        self._channels.advance()
        for gathering, waiting in list(self._waiting.items()):
            if waiting.session is not None and waiting.session.blocked is not waiting.blocked:
                self._forget(gathering)  # the client has left
                continue
            gathering.excuse_stall(now_ms)
            if gathering.query.is_patient and gathering.is_worked_on(now_ms):
                gathering.deadline_ms = now_ms + reply_timeout_ms(self._context)
            if now_ms < gathering.deadline_ms:
                self._send_due(gathering)
            elif not gathering.is_done:
                gathering.time_out()
            if gathering.is_done or now_ms >= gathering.deadline_ms:
                self._finish(gathering, waiting.session)
        if not self._waiting:
            return None
        due_ms = min(
            min(each.deadline_ms, each.retry_at_ms) if each.must_retry else each.deadline_ms
            for each in self._waiting
        )
        return min(max(due_ms - now_ms, 1), MAX_RETRY_MS)  # a failover causes no event here

    def _send_due(self, gathering: Gathering) -> None:
        for request in gathering.next_requests(self._view, self._context.keyspace.steady_ms):
            self._channels.ask(request, is_write=self._waiting[gathering].is_write)

    def _forget(self, gathering: Gathering) -> None:
        del self._waiting[gathering]
        gathering.is_abandoned = True

    def _finish(self, gathering: Gathering, session: Session | None) -> None:
        self._forget(gathering)
        reply = self._reply_to(gathering)
        if session is not None and reply is not NO_REPLY:
            self._blocked.end_wait(session, reply)

    def _reply_to(self, gathering: Gathering) -> Reply:
        query, answers = gathering.query, gathering.answers
        if gathering.error is not None and not (query.allows_partial and (answers or not query.by_slot)):
            return gathering.error
        try:
            return query.merge(answers)
        except CommandError as error:
            return error
        except Exception:
            self._context.log(Level.WARNING, f"The answers of the shards cannot be merged\n{format_exc()}")
            return CommandError("ERR internal error while merging the answers of the shards, see the log")
