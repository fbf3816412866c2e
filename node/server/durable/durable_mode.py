"""Ends each turn of the event loop in durable mode.

A primary appends a marker to the replication stream, which numbers the turn's writes. It holds their replies
until a write quorum has confirmed that marker. It also reviews which nodes are members of its quorums, and
sets the gates that delay or refuse commands while nothing can be confirmed.

`TermState` is this node's part in electing the shard's leader for a term, as in Raft.
"""

from __future__ import annotations

from collections.abc import Callable

from shoal.cluster.effects import Level
from shoal.cluster.events import MarkerCopied
from shoal.cluster.state.history import Kind
from shoal.cluster.state.term_state import TermState
from shoal.node.server.clients.blocked_clients import BlockedClients
from shoal.node.server.cluster.cluster_mode import ClusterMode
from shoal.node.server.durable.confirmations import Confirmations
from shoal.node.server.durable.held_replies import HeldReplies
from shoal.node.server.durable.unconfirmed_writes import UnconfirmedWrites
from shoal.node.server.persistence.aof_state import AofState
from shoal.node.server.replication.replication import Replication
from shoal.node.server.state.client_state import BlockReason
from shoal.node.server.state.command_table import CommandTable
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.statistics import SAMPLE_INTERVAL_MS
from shoal.node.server.writes.replica import Replica

RECONNECT_MS = 1000
"""How long any write waits for an absent replica. Replicas reconnect whenever the term changes."""
BACKPRESSURE_MS = 1000
"""How long writes may wait without any confirmation, before new ones wait instead of running."""
CLEAN_UP_MS = 100

MAY_BE_OUTDATED = "Another node of this shard may have newer data"
NO_DIRECTIVE = "This shard is in durable mode, and this node lacks cluster-durable-replicas"
UNCONFIRMED = "Too few replicas have confirmed the latest writes of this shard"


class DurableMode:
    """The server's side of durable mode.

    Exists with `cluster-durable-replicas`, and on a node that lacks it in a durable shard.
    """

    def __init__(
        self,
        context: ServerContext,
        cluster: ClusterMode,
        replication: Replication,
        blocked: BlockedClients,
        aof: AofState,
        table: CommandTable,
    ) -> None:
        self._context = context
        self._cluster = cluster
        self._blocked = blocked
        self._aof = aof
        self._table = table
        self._replication = replication
        self._stream = replication.stream
        self.held = HeldReplies(context)
        self.confirmations: Confirmations | None = None
        """None on a replica."""
        self._writes = UnconfirmedWrites(self._stream, table)
        self.disconnected_clients = 0
        self._had_replicas = False
        self._had_replicas_ms = 0
        self._reviewed_ms = 0
        self._cleaned_up_ms = 0
        self._last_confirmed = 0
        """The confirmed sequence number at the last review. It was new at `_last_confirmed_ms`."""
        self._last_confirmed_ms = 0
        context.gates.is_durable = True
        for session in context.sessions.values():
            # Hold the replies of the commands under way. Those of the proxy are held by their primaries.
            is_running = session.blocked is not None or session.in_exec
            session.skips_confirmation = session.is_on_plain_port or not is_running
        self._follow_role()
        if self.confirmations is not None:
            self._update_gates(self.confirmations, is_unused=False)

    @property
    def state(self) -> TermState:
        state = self._cluster.machine.durable_state
        assert state is not None
        return state

    def perform_with_markers(self, perform_effects: Callable[[], None]) -> None:
        """Perform the turn's effects, with a marker after its writes.

        The marker comes first, so that it shares the turn's write to the AOF. Effects can resume clients or
        change the role, which may call for another marker.
        """
        markers = self._replication.markers
        is_position_outdated = not markers.may_confirm  # see `_check_position_removed`
        if is_position_outdated:
            self._cluster.report_progress()
        self._advance()
        perform_effects()
        if is_position_outdated and not (markers.may_confirm or markers.has_stopped):
            self._check_position_removed()
        while self._advance():
            perform_effects()

    @property
    def allows_quick_turns(self) -> bool:
        """Whether the compiled loop may use `finish_quick_turn`, as no acknowledgment could open a gate."""
        gates = self._context.gates
        is_troubled = gates.durability_problem or gates.cannot_confirm
        return self.confirmations is None or (self.confirmations.is_steady and not is_troubled)

    def finish_quick_turn(self, append_pending: Callable[[], bool]) -> bool:
        """End a turn that has only run commands and counted acknowledgments. Its writes must be flushed.

        The gates and the members wait for the next full turn. Returns False if this one has to end as such:
        the marker could not be sent, or the AOF does not have it.
        """
        if self._stream.needs_marker or self._context.gates.marker_requests:
            self.mark_writes()
        if self._stream.needs_marker:
            return False
        if self._aof.pending and not append_pending():
            return False
        if self._aof.unwritten_bytes:
            return False
        self.sort_output()
        return True

    def _check_position_removed(self) -> None:
        """Resume confirming once nodes.conf no longer has a position that the data files may not reach.

        A restarted node whose files reach the marker named in nodes.conf concludes that it has lost no
        confirmed write. So that position must be gone before the node confirms a later one.

        Call this after the effects, which include any durable save of nodes.conf.
        """
        if self._cluster.view.saved_position is None and not self._cluster.save_error:
            self._replication.markers.may_have_saved_position = False

    def stop(self) -> None:
        """Before an exit, put the last marker into nodes.conf, so that a restart can check its files."""
        self._replication.markers.has_stopped = True
        self._cluster.report_progress()

    def mark_writes(self) -> None:
        """Send a marker if the commands so far need one. Call this before the replication stream freezes."""
        if self.confirmations is not None:
            self._take_marker_requests()
            self.confirmations.send_marker(self.state)

    def _take_marker_requests(self) -> None:
        """Note that commands need a marker although they wrote nothing, as linearizable reads do."""
        if requests := self._context.gates.marker_requests:
            self._stream.needs_marker = True
            requests.clear()

    def sort_output(self) -> None:
        """Hold the new replies that need a confirmation, and release those that have got theirs."""
        if self.confirmations is not None:
            self.held.sort(self.confirmations.needed_sequence, self._stream.confirmed_sequence)

    def _advance(self) -> bool:
        """Send a due marker, and review members and gates. Return whether there may be new effects.

        A replica instead reconnects if it has promised a new term, and sends a confirmation that it withheld.
        """
        context = self._context
        state = self._cluster.machine.durable_state
        if state is None:
            return False
        self._follow_role()
        confirmations = self.confirmations
        if confirmations is None:
            self._replication.markers.is_promise_saved = not self._cluster.save_error
            if (link := self._replication.primary_link) is not None:
                link.keep_promise()
                link.resume_confirming()
            return bool(context.effects)
        last = self._stream.marker
        gates = context.gates
        self._take_marker_requests()
        confirmations.send_marker(state)
        is_unused = confirmations.confirm_if_unused(state)
        is_troubled = gates.durability_problem or gates.cannot_confirm or state.leading is None
        # While all is well, one review in each millisecond is enough.
        if is_troubled or context.keyspace.steady_ms != self._reviewed_ms:
            self._reviewed_ms = context.keyspace.steady_ms
            # The cluster's voters record this marker, and then let no node that lacks it lead the shard.
            if (marker := confirmations.marker_for_fencing(state)) is not None:
                self._cluster.step(MarkerCopied(marker))
            if not self._cluster.save_error:  # after a restart, we must know every member
                confirmations.update_members(state)
            self._update_gates(confirmations, is_unused=is_unused)
        return self._stream.marker is not last or bool(context.effects)

    def _follow_role(self) -> None:
        """Start to count confirmations if this node has become a primary."""
        if self.confirmations is None and self._context.gates.is_primary:
            self.confirmations = Confirmations(self._context, self._cluster.view, self._replication)
            self._writes = UnconfirmedWrites(self._stream, self._table)
            self._context.gates.sends_markers = True
            self._had_replicas_ms = self._context.keyspace.steady_ms

    def _update_gates(self, confirmations: Confirmations, *, is_unused: bool) -> None:
        """Decide whether commands run, wait or are refused, and drop held replies that can never be sent.

        Writes wait while replicas are missing or confirm nothing, and get NOREPLICAS once they have been
        missing for `RECONNECT_MS`. A `problem` also refuses the reads that could show stale or unconfirmed
        data. A lone node without slots or keys (`is_unused`) needs no replicas.
        """
        context = self._context
        gates = self._context.gates
        state = self.state
        now_ms = context.keyspace.steady_ms
        has_replicas = is_unused or confirmations.has_enough_replicas
        if has_replicas or gates.pause.until_ms:
            self._had_replicas_ms = now_ms
        elif self._had_replicas:  # the last review of a quiescent node may be a second ago
            self._had_replicas_ms = max(self._had_replicas_ms, now_ms - SAMPLE_INTERVAL_MS)
        self._had_replicas = has_replicas
        lacks_replicas = now_ms - self._had_replicas_ms > RECONNECT_MS
        waited_ms = confirmations.waited_ms
        problem = ""
        if not state.has_directive:
            problem = NO_DIRECTIVE
        elif state.is_recovering or (state.leading is None and state.nodes_ahead):
            problem = MAY_BE_OUTDATED
        elif waited_ms > self._stall_limit_ms or (lacks_replicas and confirmations.is_waiting):
            problem = UNCONFIRMED
        may_be_stalled = has_replicas or gates.confirmations_stalled  # a stall outlasts the stalled link
        is_stalled = self._is_stalled(waited_ms) and may_be_stalled and not problem
        if is_stalled != gates.confirmations_stalled:  # assigning to the gates is slow
            gates.confirmations_stalled = is_stalled
        if problem:
            cannot_confirm = problem == UNCONFIRMED
        else:
            cannot_confirm = gates.confirmations_stalled or not has_replicas
        previous = gates.durability_problem, gates.lacks_durable_replicas, gates.cannot_confirm
        if (problem, lacks_replicas, cannot_confirm) != previous:
            if problem != gates.durability_problem:
                self._report(problem)
            self._set_gates(problem, lacks_replicas=lacks_replicas, cannot_confirm=cannot_confirm)
        self._writes.follow(confirmations.needed_sequence)
        test = self._writes.are_hidden_from if cannot_confirm and confirmations.is_waiting else None
        if test != gates.shows_no_unconfirmed:
            gates.shows_no_unconfirmed = test
        self._end_hopeless_waits(waited_ms)

    @property
    def _stall_limit_ms(self) -> int:
        """How long a write may stay unconfirmed before new ones are refused, although replicas are connected.

        No replica can help while this node's own disk keeps it from confirming.
        """
        if not self._replication.markers.may_confirm:
            return BACKPRESSURE_MS
        return min(self._context.config.repl_timeout * 1000, self._cluster.outage.limit_ms)

    def _end_hopeless_waits(self, waited_ms: int) -> None:
        """Close the clients whose replies have been held for too long, or would only delay a shutdown."""
        gates = self._context.gates
        now_ms = self._context.keyspace.steady_ms
        # This primary has been cut off for so long that it acts as if it had been demoted.
        if gates.durability_problem and self._cluster.outage.seems_replaced:
            self._disconnect_waiting_clients()
        elif self.held.clients and now_ms >= self._cleaned_up_ms + CLEAN_UP_MS:
            self._cleaned_up_ms = now_ms
            self.held.forget_closed()
            if waited_ms > self._cluster.outage.limit_ms or self._stops_without_replicas:
                confirmed = self._stream.confirmed_sequence
                self.disconnected_clients += self.held.give_up(confirmed, self._writes.may_include_pop_by)

    @property
    def _stops_without_replicas(self) -> bool:
        """Whether this node is shutting down, and too few replicas run to confirm its last writes."""
        gates = self._context.gates
        if not (gates.pause.shutdown_until_ms and gates.cannot_confirm):
            return False
        running = sum(node.is_working for node in self._cluster.view.myself.replicas)
        return running < self._context.config.cluster_durable_replicas

    def _is_stalled(self, waited_ms: int) -> bool:
        """Whether no waiting write has been confirmed for too long. Replicas that only lag do not count."""
        now_ms = self._context.keyspace.steady_ms
        if self._stream.confirmed_sequence != self._last_confirmed:
            self._last_confirmed = self._stream.confirmed_sequence
            self._last_confirmed_ms = now_ms
        return waited_ms > BACKPRESSURE_MS and now_ms - self._last_confirmed_ms > BACKPRESSURE_MS

    def _set_gates(self, problem: str, *, lacks_replicas: bool, cannot_confirm: bool) -> None:
        """Store durable mode's gates, and have the cluster's outage state follow them."""
        gates = self._context.gates
        gates.durability_problem = problem
        gates.lacks_durable_replicas = lacks_replicas
        gates.cannot_confirm = cannot_confirm
        self._cluster.outage.update()

    def _report(self, problem: str) -> None:
        """Log that this shard has stopped or resumed serving, and add that to the cluster's events."""
        if self._cluster.view.myself.owns_slots:
            text = f"stopped serving. {problem}" if problem else "is serving again"
            self._context.log(Level.WARNING if problem else Level.NOTICE, f"Durable mode: this node {text}.")
            self._context.record(Kind.REPLICATION, text)

    def _disconnect_waiting_clients(self) -> None:
        """Send the confirmed replies, and close the clients of the others, whose outcome is unknown."""
        self.sort_output()
        self.disconnected_clients += self.held.disconnect()

    def acknowledge(self, replica: Replica, sequence: int) -> None:
        """Count a replica's REPLCONF ACK for the marker with this sequence number.

        The boot note is a file that vouches for our AOF after a restart (`runtime/disk/boot_note.py`).
        No ACK counts while that note is wrong. The marker that our AOF has failed to take was already on
        its way, and we count as one of its holders. The replica repeats its acknowledgment every second.
        """
        if self.confirmations is not None and not self._replication.markers.has_wrong_note:
            self.confirmations.acknowledge(replica, sequence)

    def step_down(self) -> None:
        """Disconnect the clients that wait for a confirmation, because this node has become a replica."""
        if self.confirmations is not None:
            self._take_marker_requests()
            self._disconnect_waiting_clients()
            for reason in (BlockReason.SCRIPT, BlockReason.STEPS):  # they may have read unconfirmed writes
                for session in self._blocked.waiting_for(reason):
                    self._context.drop(session)
        self._open_gates()

    def turn_off(self) -> None:
        """Send the held replies, as without durable mode."""
        if self.confirmations is not None:
            self.confirmations.send_last_marker()
        self._stream.confirmed_sequence = self._stream.needed_sequence
        self.sort_output()
        self._context.gates.is_durable = False
        for session in self._context.sessions.values():
            session.skips_confirmation = False
        if self._replication.primary_link is not None:
            self._replication.primary_link.keep_promise()  # reconnects, because its handshake named a term
        self._open_gates()

    def _open_gates(self) -> None:
        """Stop counting confirmations, and lift all of durable mode's limits on commands."""
        self.confirmations = None
        self._context.gates.sends_markers = False
        self._context.gates.confirmations_stalled = False
        self._context.gates.shows_no_unconfirmed = None
        self._context.gates.marker_requests.clear()
        self._set_gates("", lacks_replicas=False, cannot_confirm=False)

    def info_lines(self) -> str:
        """Return the `durable_` fields of INFO."""
        marker = self._stream.marker
        gates = self._context.gates
        if gates.durability_problem in (MAY_BE_OUTDATED, NO_DIRECTIVE) or self.state.is_recovering:
            status = "recovering"
        elif gates.durability_problem or gates.confirmations_stalled:
            status = "unconfirmed"
        else:
            status = "no-replicas" if gates.lacks_durable_replicas else "ok"
        return (
            f"durable_replicas:{self._context.config.cluster_durable_replicas}\r\n"
            f"durable_status:{status}\r\n"
            f"durable_obstacle:{self.state.obstacle}\r\n"
            f"durable_term:{self._cluster.view.promised_term.number}\r\n"
            f"durable_members:{0 if marker is None else len(marker.members[0].ids)}\r\n"
            f"durable_marker:{0 if marker is None else marker.sequence}\r\n"
            f"durable_waiting_clients:{len(self.held.clients)}\r\n"
            f"durable_disconnected_clients:{self.disconnected_clients}\r\n"
        )
