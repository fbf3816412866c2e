"""The primary's side of a full sync: queues replicas, starts their snapshots and drives the transfers.

Writes after a snapshot wait in the backlog until the replica has received it.

The log lines are those of redis-server, because tools look for them. They mention a child and a pipe, but
nothing forks here: the node does that work in its turns.
"""

from __future__ import annotations

from itertools import count
from weakref import WeakKeyDictionary

from shoal.cluster.effects import Level
from shoal.node.persistence.rdb_writer import has_expiring_fields
from shoal.node.server.persistence.aof_state import AofState
from shoal.node.server.replication.disk_transfer import DiskTransfer
from shoal.node.server.replication.diskless_transfer import DisklessTransfer, SnapshotOptions, turn_budget
from shoal.node.server.state.arbiter import SAVES, DatasetJob, Request
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.effects import (
    AbortSnapshot,
    CloseSession,
    CloseSnapshot,
)
from shoal.node.server.writes.replica import Replica, ReplicaState
from shoal.node.server.writes.replication_stream import ReplicationStream


class FullSyncSender:
    """All full syncs of one node. Each replica is in a queue, a `DisklessTransfer` or a `DiskTransfer`."""

    def __init__(self, context: ServerContext, stream: ReplicationStream, aof: AofState) -> None:
        self._context = context
        self._stream = stream
        self._arbiter = context.arbiter
        self._aof = aof
        self._transfer_of: dict[Replica, DisklessTransfer | DiskTransfer] = {}
        self._claims: WeakKeyDictionary[DisklessTransfer | DiskTransfer, tuple[int, int]] = (
            WeakKeyDictionary()
        )
        """This node's config epoch and slots when each snapshot began."""

        self.diskless: list[DisklessTransfer] = []
        self._diskless_queues: dict[SnapshotOptions, list[Replica]] = {}
        self._queued_since_ms: dict[SnapshotOptions, int] = {}
        """When the first replica entered each of these queues."""
        self._input_bytes = 0
        """The server's total input when the diskless transfers last advanced."""
        self._last_input_ms = 0

        self.from_disk: list[DiskTransfer] = []
        """The transfers whose file is complete."""
        self._saving: DiskTransfer | None = None
        """The transfer whose file is being written."""
        self._disk_queue: list[Replica] = []
        self._transfer_ids = count(1)

    def request(self, replica: Replica, steady_ms: int) -> None:
        """Add a replica to a transfer that it can share, or queue it for the next."""
        replica.await_snapshot(steady_ms)
        if self._uses_disk(replica):
            self._request_from_disk(replica)
        else:
            self._request_diskless(replica, steady_ms)

    def _uses_disk(self, replica: Replica) -> bool:
        """Whether the replica gets its snapshot through the RDB file.

        A filtered snapshot is always diskless: in the RDB file, it would pass for the whole dataset.
        """
        if not replica.knows_end_mark:  # it needs the size in advance, which only a file has
            return True
        if self._context.config.repl_diskless_sync or self._has_disk_fault:
            return False
        return replica.wants_everything and self._can_read_file(replica)

    @property
    def _has_disk_fault(self) -> bool:
        """Whether a snapshot would probably not reach the disk. The data must get off this node anyway."""
        context = self._context
        return context.disk_watch.is_hung or self._aof.error is not None or not context.gates.last_save_ok

    def _can_read_file(self, replica: Replica) -> bool:
        """Whether the replica can read our RDB file. Redis and Valkey differ only if hash fields expire."""
        keyspace = self._context.keyspace
        # A Shoal reads both forms.
        is_compatible = replica.is_shoal or self._needs_valkey_form(replica) == keyspace.saves_for_valkey
        return is_compatible or not has_expiring_fields(keyspace)

    def _needs_valkey_form(self, replica: Replica) -> bool:
        """Whether the replica needs Valkey's encoding of expiring hash fields.

        A backup tool such as `redis-cli --rdb` gets the format of this node's own files.
        """
        if replica.wants_snapshot_only:
            return self._context.keyspace.saves_for_valkey
        return replica.needs_valkey_form

    def _needs_padding(self, replica: Replica) -> bool:
        """Whether the replica needs the older, padded form of the listpacks in streams.

        Redis announces no version, so it gets the form of this node's own files, as backup tools do. So does
        a Shoal, which reads both, and can thus share a snapshot.
        """
        if replica.is_shoal or not replica.valkey_version or replica.wants_snapshot_only:
            return self._context.keyspace.pads_listpacks
        return not replica.needs_valkey_form

    def tick(self, steady_ms: int) -> None:
        """Limit the copies, start the snapshots that are due, and send keep-alives to waiting replicas.

        The copies are the encoded keys that a diskless transfer keeps in memory for a slow replica.
        """
        if self._disk_queue:
            self._arbiter.ask(Request(DatasetJob.SYNC_SAVE))
        for transfer in list(self.diskless):
            for replica, reason in transfer.over_limit().items():
                self._fail(replica, f"The snapshot was given up because {reason}")
        for replica in (*self._disk_queue, *(self._saving.replicas if self._saving is not None else ())):
            if self._context.disk_watch.is_hung:  # its next attempt is diskless
                self._fail(replica, "The disk does not respond")
            else:
                replica.keep_alive(steady_ms)
        for options, queue in list(self._diskless_queues.items()):
            if self._is_due(options, steady_ms):
                self._begin_diskless(options)
            else:
                for replica in queue:
                    replica.keep_alive(steady_ms)

    @property
    def wants_turn(self) -> bool:
        """Whether `advance` could make progress right now."""
        is_paced = self._context.config.rdb_key_save_delay > 0
        if not is_paced and any(transfer.can_advance for transfer in self.diskless):
            return True
        return any(transfer.can_advance for transfer in self.from_disk)

    def advance(self, steady_ms: int) -> None:
        """Do one turn's share of every transfer."""
        if self.diskless:
            self._advance_diskless(steady_ms)
        for transfer in self.from_disk:
            self._context.effects.extend(transfer.next_reads())

    # --- diskless ----------------------------------------------------------------------------------

    def _request_diskless(self, replica: Replica, steady_ms: int) -> None:
        """Add a replica to a diskless transfer that has sent nothing yet, or else to the queue for one."""
        options = SnapshotOptions(
            replica.wants_data,
            replica.wants_functions,
            self._needs_valkey_form(replica),
            self._needs_padding(replica),
        )
        for transfer in self.diskless:
            if transfer.accepts(replica) and transfer.options == options and self._has_all_imports(transfer):
                self._notice("Waiting for end of BGSAVE for SYNC")
                self._join(transfer, replica)
                return
        if options not in self._diskless_queues:
            self._diskless_queues[options] = []
            self._queued_since_ms[options] = steady_ms
        self._diskless_queues[options].append(replica)
        if self._is_due(options, steady_ms):
            self._begin_diskless(options)
        else:
            self._notice("Delay next BGSAVE for diskless SYNC")

    def _is_due(self, options: SnapshotOptions, steady_ms: int) -> bool:
        """Whether to start the snapshot for this queue now, instead of waiting for more replicas."""
        config = self._context.config
        cluster = self._context.cluster
        return self._arbiter.may_start(DatasetJob.DISKLESS_SYNC) and (
            not config.repl_diskless_sync
            or bool(self._context.gates.pause.shutdown_until_ms)  # the shutdown waits for these replicas
            or steady_ms - self._queued_since_ms[options] >= config.repl_diskless_sync_delay * 1000
            or 0 < config.repl_diskless_sync_max_replicas <= len(self._diskless_queues[options])
            or any(replica.skips_delay for replica in self._diskless_queues[options])
            or self._is_needed_to_confirm(self._diskless_queues[options])
            or (cluster is not None and cluster.needs_replica_at_once)
        )

    def _is_needed_to_confirm(self, queue: list[Replica]) -> bool:
        """Whether writes wait for one of these replicas, in durable mode.

        There, a reply leaves only once replicas have its write. Only a replica with a `term` can confirm one.
        """
        online = sum(replica.is_online and replica.term is not None for replica in self._stream.attached)
        is_short = online < self._context.config.cluster_durable_replicas
        is_short |= self._context.gates.cannot_confirm
        return is_short and any(replica.term is not None for replica in queue)

    def _begin_diskless(self, options: SnapshotOptions) -> None:
        """Start a snapshot for all replicas in the queue with these options."""
        context = self._context
        self._stream.force_select()
        self._notice("Starting BGSAVE for SYNC with target: replicas sockets")
        transfer = DisklessTransfer(context, self._stream, options)
        self.diskless.append(transfer)
        self._arbiter.begin(DatasetJob.DISKLESS_SYNC, self._abort_diskless)
        for replica in self._diskless_queues.pop(options):
            self._join(transfer, replica)
        context.statistics.snapshots_begun += 1
        self._notice(f"Background RDB transfer started by pid {context.host.facts().process_id}")

    def _advance_diskless(self, steady_ms: int) -> None:
        """Give each diskless transfer this turn's budget, and finish those that are complete."""
        input_bytes = self._context.statistics.input_bytes
        received = input_bytes - self._input_bytes
        self._input_bytes = input_bytes
        if received:
            self._last_input_ms = steady_ms
        budget = turn_budget(received, steady_ms - self._last_input_ms)
        for transfer in list(self.diskless):
            if transfer.advance(steady_ms, budget, self._context.config.rdb_key_save_delay):
                self._end_diskless(transfer)
                left = len(transfer.replicas)
                self._notice(f"Diskless rdb transfer, done reading from pipe, {left} replicas still up.")
                for replica in transfer.replicas:
                    self._finish(replica, ends_in_mark=True)

    def _end_diskless(self, transfer: DisklessTransfer) -> None:
        self.diskless.remove(transfer)
        if not self.diskless:
            self._arbiter.end(DatasetJob.DISKLESS_SYNC)

    def _abort_diskless(self) -> None:
        """Disconnect the replicas of all diskless transfers, which FLUSHALL has made useless."""
        for transfer in list(self.diskless):
            for replica in list(transfer.replicas):
                self.disconnect(replica)

    # --- from disk: the runtime's `DiskSyncIo` calls the public methods ------------------------------

    def _request_from_disk(self, replica: Replica) -> None:
        """Add a replica to the running save if it can share it, or else to the queue for the next."""
        if self._saving is not None and self._saving.accepts(replica) and self._has_all_imports(self._saving):
            self._notice("Waiting for end of BGSAVE for SYNC")
            self._join(self._saving, replica)
            return
        self._disk_queue.append(replica)
        obstacle = self._arbiter.obstacle(DatasetJob.SYNC_SAVE)
        if obstacle is None:
            self._arbiter.ask(Request(DatasetJob.SYNC_SAVE))
        elif obstacle in SAVES:
            self._notice("Can't attach the replica to the current BGSAVE. Waiting for next BGSAVE for SYNC")
        else:
            self._notice(
                "No BGSAVE in progress, but another BG operation is active. BGSAVE for replication delayed"
            )

    @property
    def is_saving(self) -> bool:
        """Whether a BGSAVE for replicas is running."""
        return self._saving is not None

    @property
    def wants_save(self) -> bool:
        """Whether replicas are waiting for the next BGSAVE."""
        return bool(self._disk_queue)

    def begin_save(self) -> DiskTransfer:
        """Move the queue into a transfer. The caller must take the snapshot before the next write."""
        self._notice("Starting BGSAVE for SYNC with target: disk")
        self._stream.force_select()
        transfer = self._saving = DiskTransfer(next(self._transfer_ids), self._stream.history)
        queue = self._disk_queue
        self._disk_queue = []
        for replica in queue:
            self._join(transfer, replica)
        return transfer

    def save_failed(self, transfer: DiskTransfer, reason: str) -> None:
        """Disconnect the replicas of a transfer whose file could not be written."""
        if transfer is self._saving:
            self._saving = None
        for replica in list(transfer.replicas):
            self._fail(replica, reason)

    def save_finished(self, transfer: DiskTransfer, size: int) -> None:
        """Start sending the file, unless all its replicas have left."""
        self._saving = None
        if transfer.replicas:
            self.from_disk.append(transfer)
            transfer.begin_sending(size)

    def read_finished(self, transfer: DiskTransfer, session_id: int, part: bytes) -> None:
        """Handle the result of a `ReadSnapshot`. An empty `part` means that the read failed."""
        replica = next((replica for replica in transfer.replicas if replica.session.id == session_id), None)
        if replica is None:
            return
        if not part:
            self._fail(replica, "The file cannot be read to its end")
        elif transfer.send(replica, part):
            self._finish(replica, ends_in_mark=False)
            self._leave(transfer, replica)
            self._notice(f"Synchronization with replica {replica.name} succeeded")
        else:
            self._context.effects.extend(transfer.next_reads())

    def _fail(self, replica: Replica, reason: str) -> None:
        self._context.log(Level.WARNING, f"SYNC failed. {reason}: {replica.name}")
        self.disconnect(replica)

    # --- joining and leaving -----------------------------------------------------------------------

    def is_in_transfer(self, replica: Replica) -> bool:
        return replica in self._transfer_of

    @property
    def _claim(self) -> tuple[int, int]:
        """This node's config epoch and slots. An import changes at least one of them."""
        if self._context.cluster is None:
            return 0, 0
        me = self._context.cluster.view.myself
        return me.config_epoch, me.slot_bits

    def _has_all_imports(self, transfer: DisklessTransfer | DiskTransfer) -> bool:
        """Whether no slot has arrived since the snapshot began.

        A replica relies on its snapshot for the imports that preceded its request (see data_age.py).
        """
        return self._claims.get(transfer) == self._claim

    def _join(self, transfer: DisklessTransfer | DiskTransfer, replica: Replica) -> None:
        """Add a replica to a transfer, announce its position, and retain the writes after the snapshot."""
        self._claims.setdefault(transfer, self._claim)
        transfer.replicas.append(replica)
        self._transfer_of[replica] = transfer
        if replica.speaks_psync:
            replica.session.send_bytes(b"+FULLRESYNC %b %d\r\n" % (transfer.replid.encode(), transfer.offset))
        self._stream.retain(replica, None if replica.wants_snapshot_only else transfer.offset + 1)

    def _finish(self, replica: Replica, *, ends_in_mark: bool) -> None:
        """Move a replica on after the last byte of its snapshot.

        After an end mark, the replication stream starts only with the replica's first ACK.
        """
        del self._transfer_of[replica]
        if replica.wants_snapshot_only:
            replica.session.close_after_reply()
        elif ends_in_mark:
            replica.state = ReplicaState.AWAITING_ACK
        elif replica.next_offset is not None:
            self._stream.put_online(replica, replica.next_offset)

    def disconnect(self, replica: Replica) -> None:
        """Close a replica's connection, at any stage. It will reconnect and send PSYNC again."""
        self.stop(replica)
        self._context.effects.append(CloseSession(replica.session))

    def stop(self, replica: Replica) -> None:
        """Send a replica neither its snapshot nor the replication stream from now on."""
        if (transfer := self._transfer_of.pop(replica, None)) is not None:
            self._leave(transfer, replica)
        elif replica in self._disk_queue:
            self._disk_queue.remove(replica)
        for options, queue in list(self._diskless_queues.items()):
            if replica in queue:
                queue.remove(replica)
                if not queue:
                    del self._diskless_queues[options]
        self._stream.stop(replica)

    def _leave(self, transfer: DisklessTransfer | DiskTransfer, replica: Replica) -> None:
        """Remove a replica from its transfer, and end the transfer if that was its last one.

        A running BGSAVE then continues only if there are save points.
        """
        transfer.replicas.remove(replica)
        if transfer.replicas:
            return
        if isinstance(transfer, DisklessTransfer):
            transfer.abort()
            self._end_diskless(transfer)
            self._notice("Diskless rdb transfer, last replica dropped, killing fork child.")
        elif transfer in self.from_disk:
            self.from_disk.remove(transfer)
            self._context.effects.append(CloseSnapshot(transfer.id))
        elif transfer is self._saving and not self._context.config.save:
            self._saving = None
            self._notice("The last replica that waited for the snapshot is gone: it is given up")
            self._context.effects.append(AbortSnapshot())

    def _notice(self, text: str) -> None:
        self._context.log(Level.NOTICE, text)
