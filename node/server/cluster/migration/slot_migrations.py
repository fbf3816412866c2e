"""Starts, lists and advances the atomic slot migrations of a server.

A migration is a generator. Each call of `advance` has its own turn of the event loop, so each step starts
between commands and after the effects of the previous step.

A migration can roll back until the source grants the target the right to claim the slots. After that, it is
completed from its `Handoff`, which is saved in nodes.conf and on the replicas.

A `Job` is a migration's status on this node. It is an *export* on the source and an *import* on the target. A
set of slots is an integer with one bit for each.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import closing
from dataclasses import replace
from functools import cached_property, partial

from shoal.cluster.effects import Level
from shoal.cluster.slot_owners.handoffs import paused_slots
from shoal.cluster.slot_sets import slots_of
from shoal.cluster.state.handoff_state import Stage
from shoal.cluster.state.history import Kind
from shoal.cluster.state.node import Node
from shoal.cluster.state.shards import Shard
from shoal.node.resp.parser import Arguments
from shoal.node.resp.replies import CommandError
from shoal.node.server.clients.blocked_on_keys import BlockedOnKeys
from shoal.node.server.cluster.cluster_mode import ClusterMode
from shoal.node.server.cluster.doubt_log import DoubtLog
from shoal.node.server.cluster.migration.aborted_moves import AbortedMoves
from shoal.node.server.cluster.migration.completion import Completion
from shoal.node.server.cluster.migration.exporter import Exporter
from shoal.node.server.cluster.migration.importer import Importer
from shoal.node.server.cluster.migration.job import WAIT, Job, MigrationError, State, Steps
from shoal.node.server.cluster.migration.journal import Journal
from shoal.node.server.cluster.migration.slot_loader import SlotLoader, slot_of_write
from shoal.node.server.cluster.migration.snapshots import Snapshots
from shoal.node.server.cluster.migration.transfer import Transfer
from shoal.node.server.cluster.peer_links import PeerLinks, reply_timeout_ms
from shoal.node.server.jobs.eviction import Eviction
from shoal.node.server.persistence.rdb_state import RdbState
from shoal.node.server.replay import Replay
from shoal.node.server.replication.last_copy import LastCopy
from shoal.node.server.state.client_state import Blocked, BlockReason
from shoal.node.server.state.command_table import CommandTable
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.effects import AdvancePeerTasks
from shoal.node.server.state.session import Session
from shoal.node.server.writes.pop_log import PopLog
from shoal.node.server.writes.propagation import Propagation
from shoal.support.error_codes import ErrorCode

RETRY_MS = 10
"""How long a command from a source waits before it is tried again."""
REPLICA_TIMEOUTS = 2
"""How many reply timeouts a silent replica gets. One that is down is marked FAIL sooner."""
MAX_RETRIES = 10
FIRST_RETRY_MS = 1000
LONGEST_RETRY_MS = 4000

_REASSIGNED = "The slots were assigned to another node"
_FAILED_OVER = "A failover occurred. The new primary completes the migration or undoes it."


class SlotMigrations:
    """The migrations of one node, in progress and finished."""

    def __init__(
        self,
        context: ServerContext,
        cluster: ClusterMode,
        journal: Journal,
        table: CommandTable,
        replay: Replay,
        propagation: Propagation,
        blocked_on_keys: BlockedOnKeys,
        rdb: RdbState,
        eviction: Eviction,
        pop_log: PopLog,
        doubt_log: DoubtLog,
        last_copy: LastCopy,
    ) -> None:
        self._context = context
        self._cluster = cluster
        self._view = cluster.view
        self._table = table
        self._propagation = propagation
        self._snapshots = Snapshots(context, rdb)
        self._blocked_on_keys = blocked_on_keys
        self._blocked = blocked_on_keys.clients
        self._eviction = eviction
        self.journal = journal
        self.links = PeerLinks(context)
        self.aborted_moves = AbortedMoves(context, cluster, self.links, self._blocked, propagation.stream)
        """The moves by key that SETSLOT NODE has aborted."""
        self._completion = Completion(
            context, journal, self._snapshots, self.links, propagation, pop_log, last_copy
        )
        self._new_loader = partial(SlotLoader, context, table, replay, propagation, doubt_log)
        self.jobs: dict[str, Job] = {}
        """By name, oldest first."""
        self.running: dict[Job, Steps] = {}
        self._exporters: dict[Job, Exporter] = {}
        self._importers: dict[Job, Importer] = {}
        self._paused_since: dict[Job, int] = {}
        self._lacks_replica_since: dict[Job, int] = {}
        """For each migration, since when a replica has been silent."""
        cluster.topology_watchers.append(self.wake)
        # A replica whose only files are snapshots saves one when its primary has ended a migration.
        journal.on_primary_finished = self._snapshots.schedule
        self._discard_unsaved_imports()
        self.wake()

    def _discard_unsaved_imports(self) -> None:
        """At startup without an AOF, discard the imports that were granted but not yet claimed.

        Only an AOF is sure to have their keys. A primary that starts empty may have lost its AOF.
        """
        if not self._context.config.appendonly or not len(self._context.keyspace):
            for handoff in list(self.journal.handoffs.values()):
                if handoff.stage is Stage.ACCEPTED and handoff.slots & paused_slots(self._view):
                    self.journal.write(replace(handoff, stage=Stage.DISCARDING))

    # --- starting and stopping ---------------------------------------------------------------------

    def check_not_exporting(self, slots: int) -> None:
        """Raise CommandError if any of these slots is in an export whose outcome is still open."""
        for job in self.running:
            if job.is_export and job.outcome is None and job.slots & slots:
                raise CommandError(f"ERR I am already migrating slot {next(slots_of(job.slots & slots))}.")

    def start_export(
        self, slots: int, target: Node, *, name: str = "", credentials: tuple[bytes, ...] = (), rate: int = 0
    ) -> Job:
        """Start to send slots to `target`, for an operator, the layout controller or the target itself."""
        job = self._add_job(name, slots, target.id, is_export=True)
        job.credentials = credentials
        job.rate = rate
        exporter = Exporter(self._context, self.journal, self.links, self._propagation, job, target)
        self._exporters[job] = exporter
        self._observe_writes()
        self._run(job, self._migrate(exporter))
        return job

    def start_import(self, slots: int, source: Node, name: str = "") -> Job:
        """Create an import. Unless `establish` follows at once, it asks the source to connect."""
        job = self._add_job(name, slots, source.id, is_export=False)
        self._run(job, self._import(self._add_importer(job, source), source))
        return job

    def _add_importer(self, job: Job, source: Node) -> Importer:
        loader = self._new_loader(job.slots)
        importer = Importer(
            self._context, self.journal, self._snapshots, self.links, job, source, loader, self._importers
        )
        self._importers[job] = importer
        return importer

    def establish(self, session: Session, name: str, slots: int, source: Node, databases: int) -> None:
        """Turn a client into the connection of an import, which may write to this many databases."""
        job = self.jobs.get(name) or self.start_import(slots, source, name)
        importer = self._importers.get(job)
        is_expected = job.state is State.CONNECTING and (job.slots, job.source) == (slots, source.id)
        if importer is None or job.outcome is not None or not is_expected:
            raise CommandError("ERR A slot migration with this name exists or was cancelled")
        importer.attach(session, databases, lambda: self._holds_imports)
        session.divert = partial(self._receive, importer)

    def fail_import(self, name: str, reason: str, code: ErrorCode) -> None:
        """Fail an import that has asked its source to connect, and would refuse the connection."""
        if (job := self.jobs.get(name)) in self._importers and job.state is State.CONNECTING:
            job.decide(State.FAILED, reason, code)
            self.wake()

    def cancel(self, job: Job) -> bool:
        """Roll a migration back, or keep it from being retried. Returns False if it is too late."""
        if not (self._can_roll_back(job) or job.awaits_retry):
            return False
        job.may_retry = False
        job.decide(State.CANCELLED)
        self.wake()
        return True

    def _can_roll_back(self, job: Job) -> bool:
        """Whether a migration is still transferring, with neither a grant nor an outcome."""
        is_transferring = job in self._exporters or job in self._importers
        return is_transferring and job.state is not State.GRANTED and job.outcome is None

    def refuse(self, name: str, slots: int, source: Node) -> bool:
        """Tell a source whose grant got no answer whether this shard will never take the slots.

        True lets the source serve them again. So a running import is failed, and neither this primary's disk
        nor its replicas may have a handoff that accepts the grant. A replaced source gets no refusal, because
        it would take the slots from its successor.
        """
        owners = [node for node in self._view.nodes.values() if node.slot_bits & slots]
        job = self.jobs.get(name)
        handoff = self.journal.handoffs.get(name)
        if job is not None and job in self._importers:
            job.decide(State.FAILED, "Connection lost to the source", ErrorCode.INTERRUPTED)
            self.wake()
        if not self._is_primary or self._view.feigns_failure:
            return False
        if handoff is not None and handoff.stage is Stage.ACCEPTED:
            return False
        have_slots_moved = slots & ~Shard.of(self._view, source).slots
        is_source_replaced = any(owner.config_epoch > source.config_epoch for owner in owners)
        if have_slots_moved or is_source_replaced:
            return False
        return self.journal.is_confirmed()

    def is_saving(self, name: str) -> bool:
        """Whether an import has its grant, and will end only after a snapshot."""
        job = self.jobs.get(name)
        is_granted = job is not None and job in self.running and job.state is State.GRANTED
        return is_granted and self._snapshots.are_needed

    def _add_job(self, name: str, slots: int, peer: str, *, is_export: bool) -> Job:
        """Create and list the job of a migration to or from `peer`. An empty `name` gets a random one."""
        context = self._context
        me = self._view.myself.id
        source = me if is_export else peer
        target = peer if is_export else me
        name = name or context.rng.randbytes(20).hex()
        job = Job(name, slots, source, target, is_export, context.keyspace.now_ms)
        self.jobs.pop(name, None)  # a retry counts as the newest job
        self.jobs[name] = job
        return job

    def _run(self, job: Job, steps: Steps) -> None:
        """Schedule a new or resumed migration. Its source also adds an event for `shoal events`."""
        self._context.log(Level.NOTICE, f"{job} is in progress.")
        if job.is_export:
            self._context.record(Kind.MIGRATION, f"started a migration to {job.target}", job.slots)
        assert job not in self.running
        self.running[job] = steps
        self.wake()

    # --- advancing ---------------------------------------------------------------------------------

    @property
    def has_work(self) -> bool:
        return bool(self.running or self._view.handoffs or not self.journal.is_published)

    def wake(self) -> None:
        """Request a call of `advance`, because something has happened that a migration may wait for."""
        if self.has_work:
            self._context.effects.append(AdvancePeerTasks())

    def advance(self) -> int | None:
        """Run one step of each migration. Returns the delay before the next call, or None when idle."""
        delays = []
        self._track_pauses()
        if not self._is_primary:
            for job in list(self.running):
                job.may_retry = False
                self._finish(job, _FAILED_OVER, ErrorCode.INTERRUPTED)
            if self._view.myself.is_primary:
                delays.append(WAIT)  # the promotion waits for nodes.conf
            elif self.journal.drop_finished():
                delays.append(WAIT)
        elif self.is_suspended:
            for job in [job for job in self.running if self._has_lost_slots(job)]:
                self._finish(job, _REASSIGNED)  # a durable node whose replicas have left stays suspended
            delays.append(WAIT)
        else:
            self.journal.publish()
            self.journal.repeat_for_new_replicas()
            self._resume_saved_handoffs()
            self._watch_replicas()
            for job, steps in list(self.running.items()):
                if (delay_ms := next(steps, None)) is None:
                    self._finish(job, _REASSIGNED)
                else:
                    delays.append(delay_ms)
        self._track_pauses()
        # If that lasts too long, the health check hands over to a replica, which may reach the target.
        self._context.gates.has_unanswered_grant = any(map(self._awaits_working_target, self.running))
        return min(delays, default=None)

    def _awaits_working_target(self, job: Job) -> bool:
        """Whether an export's slots are paused for the answer of a target that the cluster still reaches.

        An export with its own credentials does not count. A successor lacks them, and might never log in.
        """
        if job.credentials or not (job.is_grant_unanswered and job.slots & self._context.gates.paused_slots):
            return False
        target = self._view.nodes.get(job.target)
        return target is not None and not target.fail

    def _has_lost_slots(self, job: Job) -> bool:
        """Whether a migration is past its grant, has no handoff any more, and left us none of its slots."""
        is_handed_over = job.state is State.GRANTED and job.name not in self.journal.handoffs
        return is_handed_over and not job.slots & self._view.myself.slot_bits

    @property
    def _is_primary(self) -> bool:
        return self._view.myself.is_primary and self._context.gates.is_primary

    @property
    def is_suspended(self) -> bool:
        """Whether the dataset must not be read or changed now.

        The causes are a pause of clients, a busy script, loading, and a primary whose data may be outdated:
        either durable mode says so, or it has restarted and acts as failed until it is replaced.
        """
        gates = self._context.gates
        return bool(
            gates.pause.until_ms
            or gates.is_script_suspended
            or gates.loading
            or gates.durability_problem
            or self._view.feigns_failure
        )

    @property
    def _holds_imports(self) -> bool:
        """Whether arriving keys must wait. None may reach a file before the handoff that hides it."""
        return self.is_suspended or self.journal.awaits_fsync

    def _resume_saved_handoffs(self) -> None:
        """Continue the migrations from before a restart or a promotion."""
        for handoff in self.journal.handoffs.values():
            if self.jobs.get(handoff.name) not in self.running:
                job = self._add_job(handoff.name, handoff.slots, handoff.peer, is_export=handoff.is_export)
                self._run(job, self._completion.steps(job))

    def _watch_replicas(self) -> None:
        """Abort or report the migrations that wait for an unreachable replica.

        How it arises: a replica cannot reach its primary, but the other nodes can reach it.
        Why it matters: it is never marked FAIL, so no step is confirmed, and the source buffers all writes.
        The rule: a migration that can still roll back does so. After that, the replica might take over
        without a handoff that it needs, so we keep waiting and report it.
        """
        context = self._context
        steady_ms = context.keyspace.steady_ms
        timeout_ms = reply_timeout_ms(context)
        silent = self.journal.silent_replicas(steady_ms - timeout_ms)
        since = self._lacks_replica_since
        self._lacks_replica_since = {job: since.get(job, steady_ms) for job in self.running if silent}
        for job in self.running:
            waited_ms = steady_ms - self._lacks_replica_since.get(job, steady_ms)
            if waited_ms <= REPLICA_TIMEOUTS * timeout_ms:
                job.obstacle = ""
            elif self._can_roll_back(job):
                job.decide(State.FAILED, f"Replica {silent[0]} is not in sync", ErrorCode.NOT_READY)
            elif not job.obstacle:
                job.obstacle = f"Waiting for replica {silent[0]}, which has lost contact with its primary"
                context.log(Level.WARNING, f"{job}: {job.obstacle}")

    def _import(self, importer: Importer, source: Node) -> Steps:
        """Run an import, and repeat it after a failure that may pass, if it was asked to."""
        job = importer.job
        yield from self._migrate(importer)
        while job.awaits_retry and job.retries < MAX_RETRIES:
            yield from self._wait_for_retry(job)
            is_open = job.slots & (self._view.migrating_bits | self._view.importing_bits)
            if not job.awaits_retry or is_open or source.fail or job.slots & ~source.slot_bits:
                break
            job.begin_retry()
            yield from self._migrate(self._add_importer(job, source))
        job.may_retry = False

    def _wait_for_retry(self, job: Job) -> Steps:
        """Wait longer after each failure. A cancellation ends the wait."""
        keyspace = self._context.keyspace
        self._context.log(Level.NOTICE, f"{job} will be tried again. {job.message}")
        job.enter(State.CONNECTING, keyspace.now_ms)
        due_ms = keyspace.steady_ms + min(FIRST_RETRY_MS << job.retries, LONGEST_RETRY_MS)
        while keyspace.steady_ms < due_ms and job.awaits_retry:
            yield WAIT

    def _migrate(self, transfer: Transfer) -> Steps:
        """Run a transfer, roll it back if it fails before the grant, and then clean up."""
        job = transfer.job
        try:
            with closing(transfer.steps()) as steps:
                transfer.supervise()
                for delay_ms in steps:
                    yield delay_ms
                    transfer.supervise()
        except MigrationError as error:
            if job.state is not State.GRANTED:  # after the grant, the target may have taken the slots
                job.decide(State.FAILED, str(error), error.code)
                transfer.roll_back()
        self._end_transfer(job)
        yield from self._completion.steps(job)

    def _end_transfer(self, job: Job) -> None:
        """Stop receiving or collecting a migration's writes. Its cleanup may still follow."""
        if (importer := self._importers.pop(job, None)) is not None:
            importer.disconnect()
        if self._exporters.pop(job, None) is not None:
            self._observe_writes()

    def _finish(self, job: Job, reason_if_not_moved: str, code: ErrorCode = ErrorCode.FAILED) -> None:
        """Set a migration's final state, log it, and trim the list of finished migrations.

        An outcome that is already decided stands. Otherwise the job has succeeded if it is past its grant and
        the target's shard has the slots, and has failed with the given reason and code if not.
        """
        context = self._context
        target = self._view.nodes.get(job.target)
        self.running.pop(job).close()
        self._end_transfer(job)
        has_moved = target is not None and not job.slots & ~Shard.of(self._view, target).slots
        if job.state is State.GRANTED and has_moved:
            job.decide(State.SUCCESS)
        job.decide(State.FAILED, reason_if_not_moved, code)
        assert job.outcome is not None
        job.ended_ms = context.keyspace.now_ms
        job.obstacle = ""
        job.disk_obstacle = ""
        job.enter(job.outcome, job.ended_ms)
        level = Level.WARNING if job.state is State.FAILED else Level.NOTICE
        context.log(level, f"{job} has ended: {job.state.name.lower()}. {job.message}".rstrip())
        if job.state is not State.SUCCESS:  # a success is recorded as a move of slots
            reason = job.message or "It was cancelled"
            context.record(Kind.MIGRATION, f"gave up a migration: {reason}", job.slots)
        if job.on_ended is not None:
            job.on_ended(job)
        finished = [each.name for each in self.jobs.values() if each not in self.running]
        excess = max(len(finished) - context.config.cluster_slot_migration_log_max_len, 0)
        for name in finished[:excess]:
            del self.jobs[name]

    def _track_pauses(self) -> None:
        """Measure each pause, and let the held clients try again when one ends."""
        paused = self._context.gates.paused_slots
        steady_ms = self._context.keyspace.steady_ms
        for job in self.running:
            if job.slots & paused:
                self._paused_since.setdefault(job, steady_ms)
        for job in [job for job in self._paused_since if not job.slots & paused]:
            job.pause_ms = steady_ms - self._paused_since.pop(job)
            self._blocked_on_keys.release()
            for session in self._blocked.waiting_for(BlockReason.MIGRATE):
                self._blocked.unblock(session)

    # --- data --------------------------------------------------------------------------------------

    def _observe_writes(self) -> None:
        """Subscribe to the writes in the slots that are being exported."""
        slots = 0
        for job in self._exporters:
            slots |= job.slots
        self._propagation.flush()  # buffered writes must reach the exports that existed when they ran
        self._propagation.export = self._collect if slots else None
        self._context.gates.exported_slots = slots
        self._cluster.update_gates()  # compiled code then leaves the writes to these slots to Python

    def _collect(self, database: int, argv: Sequence[bytes]) -> None:
        """Pass a propagated write to the export of its slot, if there is one."""
        if (slot := self._slot_of(database, argv)) is not None:
            for job, exporter in self._exporters.items():
                if job.slots >> slot & 1:
                    exporter.collect(database, argv)

    def _slot_of(self, database: int, argv: Sequence[bytes]) -> int | None:
        """Return the slot with which a propagated command moves, or None if it is not a write."""
        entry = self._table.look_up(argv) or self._original_table.look_up(argv)
        if entry is None or not entry.changes_data:
            return None
        return slot_of_write(entry, self._context.keyspace.databases[database], argv)

    @cached_property
    def _original_table(self) -> CommandTable:
        """The command table without renames.

        SETEX propagates as SET even if `rename-command` has removed that name.
        """
        return CommandTable(())

    def _receive(self, importer: Importer, session: Session, argv: Arguments) -> None:
        """Pass a command from the source to its importer, or postpone it while nothing can be stored."""
        # `admit_import` makes room under `maxmemory`, and is false until that eviction has finished.
        if self._holds_imports or not self._eviction.admit_import():
            self.retry_soon(session, argv)
        else:
            importer.receive(argv)

    def retry_soon(self, session: Session, argv: Arguments) -> None:
        """Hold a command from a source, and all that follow it."""
        self._blocked.block(session, Blocked(BlockReason.PAUSE, session.steady_ms + RETRY_MS, argv))
