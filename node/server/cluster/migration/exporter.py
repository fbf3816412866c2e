"""The source's side of an atomic slot migration, until it grants the target the right to claim the slots.

The source sends a snapshot of the slots, then the writes made meanwhile, and pauses the slots for the last
ones. Its `Handoff` is the stage of the migration, which `journal.py` saves in nodes.conf and on the replicas.
Methods that return `Steps` are generators, which yield the most milliseconds until their next step.

A rate limit slows the snapshot and the first rounds of writes. It never applies to the last rounds or to the
pause, and it ends when the writes that wait would take too much memory.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from contextlib import closing
from math import ceil

from shoal.cluster.effects import Level
from shoal.cluster.slot_owners.handoffs import awaits_failed_source, slots_in_stages
from shoal.cluster.slot_sets import slots_of
from shoal.cluster.state.handoff_state import Handoff, Stage
from shoal.cluster.state.node import Node
from shoal.node.dataset.copies import PART_BYTES, CopyJob
from shoal.node.dataset.database import Database
from shoal.node.dataset.types.lists import ListValue
from shoal.node.dataset.types.module_values import OWN_DATA
from shoal.node.resp.writer import encode_command
from shoal.node.server.cluster.doubt_log import doubts_for
from shoal.node.server.cluster.migration import peer_calls, protocol
from shoal.node.server.cluster.migration.job import WAIT, Job, MigrationError, State, Steps
from shoal.node.server.cluster.migration.journal import Journal
from shoal.node.server.cluster.migration.slot_snapshot import STEP_BYTES, SlotSnapshot
from shoal.node.server.cluster.migration.transfer import Transfer, has_syncing_replica
from shoal.node.server.cluster.peer_links import PeerLink, PeerLinks, reply_timeout_ms
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.copy_limit import DEFAULT_LIMIT_BYTES, CopyLimit
from shoal.node.server.writes.propagation import Propagation
from shoal.support.error_codes import ErrorCode
from shoal.support.error_texts import KnownError
from shoal.support.pacing import Pace

SLICE_NS = 1_000_000
"""How long one turn of the event loop encodes keys while clients are active."""
IDLE_SLICE_NS = 3_000_000
MAX_THROTTLE_MS = 40
UNTHROTTLED_ABOVE_BYTES = 4 * 1024 * 1024
"""Throttling stops once this many writes have been collected, because they take memory until the end."""

PAUSE_BELOW_BYTES = 32 * 1024
"""The slots are paused once the target is at most this far behind, which it applies in a few milliseconds."""
MAX_ROUNDS = 10
"""If the target does not gain on the clients in this many rounds, only the pause lets it catch up."""

PACED_STEPS_PER_SECOND = 10
PACE_SLACK_SECONDS = 0.2
SHORTEST_PACED_ROUND_MS = 200


class Exporter(Transfer):
    """Sends slots to the target. `steps` is the protocol."""

    def __init__(
        self,
        context: ServerContext,
        journal: Journal,
        links: PeerLinks,
        propagation: Propagation,
        job: Job,
        target: Node,
    ) -> None:
        super().__init__(context, journal, job, target)
        self._links = links
        self._propagation = propagation
        self._link: PeerLink | None = None
        """Set once the target has agreed."""
        self._target_is_shoal = False
        self._writes: deque[bytes] = deque()
        self._has_new_definitions = False
        """Whether the writes define an index or the like. That is short, but may keep the target busy."""
        self._selection = protocol.Selection()
        self._requests: deque[bytes] = deque()
        self._snapshot: SlotSnapshot | None = None
        self._commands_seen = context.statistics.commands
        """The number of commands that clients had run before the last slice."""
        self._pace: Pace | None = None
        """Set while the job's rate limit applies."""
        self._limit = CopyLimit(context, CopyJob.MIGRATION)
        context.keyspace.copies.add(self, CopyJob.MIGRATION)  # eviction then leaves `held_bytes` out

    @property
    def held_bytes(self) -> int:
        """The memory of the snapshot, of the unsent output and of the collected writes."""
        return self._copy_bytes + self.job.buffered_bytes + PART_BYTES * len(self._writes)

    @property
    def _copy_bytes(self) -> int:
        """The memory that counts against `maxmemory-copies`: the snapshot's and the unsent output."""
        return self._unsent_bytes + (0 if self._snapshot is None else self._snapshot.held_bytes)

    @property
    def _unsent_bytes(self) -> int:
        return 0 if self._link is None else self._link.unsent_bytes

    def steps(self) -> Steps:
        """Run the export: handshake, snapshot, buffered writes, then the handoff of ownership."""
        while not self._may_connect():
            if self._time_in_state_ms > reply_timeout_ms(self._context):
                raise MigrationError(self._why_not_ready(), ErrorCode.NOT_READY)
            yield WAIT
        with self._links.open(self._peer, self.job.credentials) as link:
            yield from self._establish(link)
            yield from self._wait_for_syncing_replica()  # only now, so that the target hears from us
            yield from self._send_snapshot(link)
            yield from self._catch_up(link)
            yield from self._hand_off(link)

    def _may_connect(self) -> bool:
        """Whether no earlier migration has the slots, and each replica is in sync or on its way there."""
        if self.job.slots & slots_in_stages(self._view, *Stage):
            return False
        return self._journal.has_all_replicas or has_syncing_replica(self._context, self._journal)

    def _why_not_ready(self) -> str:
        """Explain what has kept the export from starting."""
        for handoff in self._view.handoffs.values():
            if handoff.slots & self.job.slots and awaits_failed_source(self._view, handoff):
                return f"An earlier migration waits for its source {handoff.peer}. Start or forget it"
        return "A replica is not in sync, or the last migration of the slots has not ended"

    def _establish(self, link: PeerLink) -> Steps:
        """Log in on the target and send ESTABLISH. Its reply shows whether it runs Shoal or Valkey."""
        job = self.job
        yield from peer_calls.await_login(link)
        highest = self._databases[-1].index
        # A database above 0 moves as a whole with the slot that routes it, so the target must have it too.
        needs = (protocol.DATABASES, b"%d" % (highest + 1)) if highest else ()
        request = protocol.request(protocol.ESTABLISH, job.source, job.name, job.slots, *needs)
        reply = yield from peer_calls.call(link, request)
        while KnownError.REPLICA_IS_SYNCING.matches(reply):
            yield from self._delay_for_sync()
            reply = yield from peer_calls.call(link, request)
        if needs and KnownError.SYNTAX.matches(reply):
            raise MigrationError(
                f"The target cannot take database {highest}: it does not support cluster-whole-databases"
            )
        if not isinstance(reply, bytes):
            raise peer_calls.refusal("Received error during handshake to target", str(reply))
        self._link = link
        self._target_is_shoal = reply.startswith(protocol.OK_FROM_SHOAL)
        if not self._target_is_shoal:
            # Valkey cannot read a RESTORE of a hash with expiring fields in Redis's format.
            self._context.keyspace.restores_as_commands = True
        elif reply != protocol.reply_from(job.target, protocol.OK_FROM_SHOAL):
            raise MigrationError(
                f"Connection lost to {job.target}: another node has its address", ErrorCode.INTERRUPTED
            )
        self._send(protocol.ACK)  # the target sends nothing until it has had a message after ESTABLISH

    def _send_snapshot(self, link: PeerLink) -> Steps:
        """Send the keys as they are now. Writes are collected from the same moment on."""
        context = self._context
        job = self.job
        self._start(State.SNAPSHOTTING)
        if job.rate:
            self._pace = Pace(job.rate, self._now_seconds, slack=PACE_SLACK_SECONDS)
        job.total_bytes = sum(map(self._databases[0].slot_bytes, slots_of(job.slots)))
        job.total_bytes += sum(database.store.data_bytes for database in self._whole_databases)
        if self._target_is_shoal:
            self._send(protocol.CAPA, protocol.SIZE, b"%d" % job.total_bytes)
            self._send_doubts(link)
        with closing(SlotSnapshot(context.keyspace, job.slots, as_rdb=self._target_is_shoal)) as snapshot:
            self._snapshot = snapshot
            job.total_keys = snapshot.total_keys
            while not snapshot.done:
                while not link.has_room:
                    yield WAIT
                yield from self._send_slice(link, snapshot)
                yield from self._keep_pace()
        self._snapshot = None
        self._limit.succeeded()  # resets the count of snapshots that were given up for their memory
        yield from self._send_paced_writes(link)
        self._send(protocol.SNAPSHOT_EOF)

    def _send_paced_writes(self, link: PeerLink) -> Steps:
        """Under a rate limit, send the writes that were made during the snapshot, and then end the limit.

        Clients may write faster than the limit. So a round exceeds it if it would otherwise take more than
        half as long as the one before. All rounds together then take no longer than the snapshot.
        """
        job = self.job
        round_ms = self._time_in_state_ms // 2
        while self._pace is not None and job.buffered_bytes and round_ms >= SHORTEST_PACED_ROUND_MS:
            self._enter(State.STREAMING)
            self._pace.rate = max(job.rate, job.buffered_bytes * 1000 / round_ms)
            yield from self._send_writes(link)
            round_ms = min(round_ms, self._time_in_state_ms) // 2
        self._pace = None

    def _keep_pace(self) -> Steps:
        """Wait until the data sent so far is within the rate limit, if there is one."""
        while self._pace is not None and (seconds := self._pace.delay(self._now_seconds)):
            if self._is_short_of_buffers:
                self._context.log(Level.NOTICE, f"{self.job} ignores its rate limit to keep up with writes.")
                self._pace = None
            else:
                yield min(ceil(seconds * 1000), WAIT)

    @property
    def _is_short_of_buffers(self) -> bool:
        """Whether the writes or the copies that wait have used up a quarter of their limit."""
        config = self._context.config
        writes_limit = config.client_output_buffer_limit["replica"].hard_bytes or 4 * DEFAULT_LIMIT_BYTES
        copies_limit = config.maxmemory_copies or DEFAULT_LIMIT_BYTES
        return self.job.buffered_bytes > writes_limit // 4 or self._copy_bytes > copies_limit // 4

    @property
    def _now_seconds(self) -> float:
        return self._context.keyspace.steady_ms / 1000

    def _send_doubts(self, link: PeerLink) -> None:
        """Pass on the keys in doubt that an aborted key-by-key move has left in these slots."""
        for slot, keys in self._context.keys_in_doubt.by_slot.items():
            if self.job.slots >> slot & 1:
                link.send(doubts_for(self._peer, self._context, keys))

    def _send_slice(self, link: PeerLink, snapshot: SlotSnapshot) -> Steps:
        """Send keys for one turn. In a large value, active clients then get as much time as that took."""
        context = self._context
        began_ns = context.clock_ns()
        # Tests set this directive to prolong the snapshot.
        is_slowed = context.config.rdb_key_save_delay > 0
        is_throttled = self._have_clients_run() and self.job.buffered_bytes <= UNTHROTTLED_ABOVE_BYTES
        until_ns = began_ns + (SLICE_NS if is_throttled else IDLE_SLICE_NS)
        pace = self._pace
        budget = STEP_BYTES if pace is None else min(ceil(pace.rate / PACED_STEPS_PER_SECOND), STEP_BYTES)
        while link.has_room and not snapshot.done:
            self._send_data(link, snapshot.step(1 if is_slowed else budget))
            is_ahead = pace is not None and pace.delay(self._now_seconds) > 0
            if is_slowed or is_ahead or context.clock_ns() > until_ns:
                break
        self.job.copied_keys = snapshot.keys_written
        elapsed_ms = (context.clock_ns() - began_ns) // 1_000_000
        shares_time = is_throttled and snapshot.is_in_large_value
        yield from self._throttle(min(elapsed_ms, MAX_THROTTLE_MS) if shares_time else 0)

    def _have_clients_run(self) -> bool:
        """Whether the node has run a command since the last call."""
        before = self._commands_seen
        self._commands_seen = self._context.statistics.commands
        return self._commands_seen != before

    def _throttle(self, delay_ms: int) -> Steps:
        """Throttle the export by waiting, and yield at least once.

        `rdb-key-save-delay` prolongs the wait, and may change during it.
        """
        config = self._context.config
        keyspace = self._context.keyspace
        began_ms = keyspace.steady_ms

        def left_ms() -> int:
            return began_ms + max(delay_ms, config.rdb_key_save_delay // 1000) - keyspace.steady_ms

        yield min(left_ms(), WAIT)
        while left_ms() > 0:
            yield min(left_ms(), WAIT)

    def _catch_up(self, link: PeerLink) -> Steps:
        """Send the collected writes until the target and all replicas are close enough for a short pause."""
        self._enter(State.STREAMING)
        yield from self._expect(protocol.REQUEST_PAUSE)
        for _ in range(MAX_ROUNDS):
            while self._has_unfinished_work():
                yield WAIT
            yield from self._journal.wait_for_replicas()
            allowed = self._context.config.slot_migration_max_failover_repl_bytes
            # With -1, the slots are paused however many writes are left.
            is_close = allowed < 0 or self.job.buffered_bytes <= max(allowed, PAUSE_BELOW_BYTES)
            if is_close and not self._has_new_definitions:
                break
            self._has_new_definitions = False
            yield from self._send_writes(link)
            if self._target_is_shoal:
                self._send(protocol.CATCH_UP)
                yield from self._expect(protocol.REQUEST_PAUSE)

    def _has_unfinished_work(self) -> bool:
        """Whether a module has background work that the target could not finish, as after FT.DROPINDEX DD."""
        return any(map(self._context.keyspace.delays_move, self._databases))

    def _hand_off(self, link: PeerLink) -> Steps:
        """Pause the slots, send the last writes, grant ownership and wait until the target claims it.

        The LEAVING handoff pauses the slots. It must be saved and replicated before the grant, so that this
        shard does not serve them again after a restart or a failover.
        """
        job = self.job
        view = self._view
        target = self._peer
        while self._context.gates.migrating_keys or not target.shard_id or self._has_unfinished_work():
            yield WAIT  # MIGRATE has yet to delete its keys, or the target has only just joined
        # The target's claim counts only with an epoch above that of the handoff.
        # Valkey takes a new epoch only if its own is not the greatest, so we cannot expect one.
        # Below `floor_epoch`, the fencing table would reject the handoff as outdated.
        oldest_epoch = max(view.myself.config_epoch, view.fencing_table.floor_epoch)
        epoch = view.current_epoch if self._target_is_shoal else oldest_epoch
        for database in self._whole_databases:
            self._undo_pops(database)
        self._enter(State.PAUSED)
        self._journal.write(Handoff(job.name, Stage.LEAVING, job.slots, target.id, target.shard_id, epoch))
        yield from self._send_writes(link)
        self._send(protocol.PAUSED)
        yield from self._journal.confirm_handoffs()
        yield from self._expect(protocol.REQUEST_FAILOVER)
        self._enter(State.GRANTED)
        self._send(protocol.FAILOVER_GRANTED, *([b"%d" % epoch] if self._target_is_shoal else []))
        job.is_grant_unanswered = True
        while job.slots & view.myself.slot_bits:
            yield WAIT

    def roll_back(self) -> None:
        """Drop the buffered writes and the migration's handoff.

        Without a grant, the target cannot take the slots, so the pause may end.
        """
        self._writes.clear()
        self._link = None
        self._snapshot = None
        self.job.buffered_bytes = 0
        if self.job.name in self._journal.handoffs:
            self._journal.drop(self.job.name)

    # --- writes ------------------------------------------------------------------------------------

    def collect(self, database: int, argv: Sequence[bytes]) -> None:
        """Keep a write to one of the slots.

        During the pause, only eviction writes. The target will do that by itself.
        """
        if self.job.state in (State.SNAPSHOTTING, State.STREAMING):
            self._writes.append(self._selection.change_to(database) + encode_command(argv))
            self.job.buffered_bytes += len(self._writes[-1])
            self._has_new_definitions |= argv[0] == OWN_DATA

    def _undo_pops(self, database: Database) -> None:
        """Undo unacknowledged list pops in the target's copy of a database. No pop follows this.

        With `at-least-once-pops`, the *pop log* keeps a popped element until the client acknowledges it,
        usually by sending its next command. If the connection breaks first, the element is pushed back.

        How it arises: a database moves while a pop is unacknowledged.
        Why it matters: this shard would get the acknowledgment, but only the other could undo the pop.
        The rule: the move repeats the element, as a failover would. The pop log stays until the copy here is
        deleted, so nothing has changed if the migration fails.
        """
        pops = self._context.pops.in_database(database.index)
        for pop in pops:  # the target's copy does not expire while it is hidden
            database.expire_if_due(pop.key)
        self._propagation.propagate_each()
        for pop in reversed(pops):
            if isinstance(database.stored(pop.key), ListValue | None):
                self.collect(database.index, pop.undo)

    def _send_writes(self, link: PeerLink) -> Steps:
        """Send the writes collected so far."""
        left = len(self._writes)
        while left:
            while not link.has_room:
                yield WAIT
            part = bytearray()
            while left and len(part) < PAUSE_BELOW_BYTES:
                part += self._writes.popleft()
                left -= 1
            self.job.buffered_bytes -= len(part)
            assert self.job.buffered_bytes >= 0
            self._send_data(link, bytes(part))
            yield from self._keep_pace()

    # --- the connection ----------------------------------------------------------------------------

    def _send(self, *args: bytes) -> None:
        if self._link is not None:
            self._link.send(protocol.message(*args))

    def _send_data(self, link: PeerLink, data: bytes) -> None:
        self.job.copied_bytes += len(data)
        if self._pace is not None:
            self._pace.spend(len(data), self._now_seconds)
        link.send(data)

    def _expect(self, request: bytes) -> Steps:
        """Wait for the target's next request, and fail if it is not this one."""
        while not self._requests:
            yield WAIT
        if self._requests.popleft() != request:
            raise MigrationError("Unexpected state machine transition")

    def _read_messages(self, link: PeerLink) -> None:
        """Queue the target's requests for `_expect`. Raise MigrationError if it or the link has failed."""
        while link.input:
            self._note_input()
            match link.input.popleft():
                # Each message begins with CLUSTER SYNCSLOTS.
                case [_, _, protocol.ACK | protocol.CAPA, *_]:
                    pass
                case [_, _, protocol.FAIL, bytes(reason)]:
                    raise peer_calls.refusal("The target gave up", reason.decode("utf-8", "replace"))
                case [_, _, bytes(request)]:
                    self._requests.append(request)
                case other:
                    raise MigrationError(f"Unexpected message from the target: {str(other)[:200]}")
        peer_calls.check(link)

    def supervise(self) -> None:
        """Read the target's messages, and raise MigrationError if the export must be aborted."""
        if self._link is not None:
            self._read_messages(self._link)
        super().supervise()
        job = self.job
        context = self._context
        if job.slots & ~self._view.myself.slot_bits:
            raise MigrationError("Slots are no longer owned by myself", ErrorCode.INTERRUPTED)
        if 0 < context.config.client_output_buffer_limit["replica"].hard_bytes < job.buffered_bytes:
            raise MigrationError("The collected writes exceed client-output-buffer-limit for replicas")
        taken_bytes = job.copied_bytes - self._unsent_bytes
        if self._snapshot is not None and (reason := self._limit.check(self._copy_bytes, taken_bytes)):
            raise MigrationError(f"The snapshot was given up because {reason}")
        if job.state in (State.PAUSED, State.GRANTED) and self._time_in_state_ms > reply_timeout_ms(context):
            raise MigrationError("Timed out before streaming completed", ErrorCode.INTERRUPTED)
