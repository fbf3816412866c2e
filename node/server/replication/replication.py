"""Connects the parts of replication, and switches the node between primary and replica.

Four of the parts keep metadata with the dataset, by which its copies are compared:

- `provenance`: its shard and its first replication ID.
- `positions`: each replication ID under which it was written, and up to which offset.
- `stamps`: the config epoch and the time of its last writes.
- `markers`: in durable mode, the term and the sequence number of its last writes.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from itertools import count
from typing import TYPE_CHECKING

from shoal.cluster.effects import Level
from shoal.cluster.events import ReplicationProgress
from shoal.cluster.state.handoff_state import FOREIGN_PEER, HANDOFFS_FIELD, Handoff
from shoal.node.replication.history import ResumePoint
from shoal.node.replication.psync_client import LinkState
from shoal.node.replication.timeline import Timeline
from shoal.node.resp.replies import CommandError
from shoal.node.server.clients import blocked_on_replicas
from shoal.node.server.clients.blocked_clients import BlockedClients
from shoal.node.server.clients.nacks import NO_PRIMARY
from shoal.node.server.jobs.schedule import NEVER, NOW
from shoal.node.server.persistence.aof_state import AofState
from shoal.node.server.persistence.rdb_state import RdbState
from shoal.node.server.replay import Replay
from shoal.node.server.replication import open_slot_encoding
from shoal.node.server.replication.auxiliary_fields import (
    parse_imports,
    parse_position,
    parse_published_handoffs,
)
from shoal.node.server.replication.failover import CoordinatedFailover
from shoal.node.server.replication.full_sync_receiver import FullSyncReceiver
from shoal.node.server.replication.full_sync_sender import FullSyncSender
from shoal.node.server.replication.last_copy import LastCopy
from shoal.node.server.replication.lost_writes import LostWrites
from shoal.node.server.replication.marker_log import MarkerLog
from shoal.node.server.replication.positions import Positions
from shoal.node.server.replication.primary_link import PrimaryLink
from shoal.node.server.replication.provenance import Provenance
from shoal.node.server.replication.psync_server import PsyncServer
from shoal.node.server.replication.stamps import Stamps
from shoal.node.server.state.client_state import BlockReason
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.effects import (
    RoleChanged,
)
from shoal.node.server.state.stream_records import Record, RecordHandler
from shoal.node.server.writes.replica import Replica
from shoal.node.server.writes.replication_stream import ReplicationStream

if TYPE_CHECKING:
    from shoal.cluster.state.stop_records import CleanStop

_UNBLOCKED = "UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)"


class Replication:
    """Both directions: `psync_server` serves replicas, and `primary_link` follows a primary.

    `on_demotion` is called when a primary becomes a replica. `on_full_sync` receives the auxiliary fields
    of the primary's snapshot once it is loaded.
    """

    def __init__(
        self,
        context: ServerContext,
        stream: ReplicationStream,
        rdb: RdbState,
        aof: AofState,
        blocked: BlockedClients,
        replay: Replay,
        *,
        on_demotion: Callable[[], None],
        on_full_sync: Callable[[Mapping[bytes, bytes]], None],
    ) -> None:
        self._context = context
        self._aof = aof
        self._blocked = blocked
        self._replay = replay
        self.rdb = rdb
        self._on_demotion = on_demotion
        self.stream = stream
        self.history = stream.history
        self.markers = MarkerLog(context, stream, aof)
        self.provenance = Provenance(context, self.history, aof)
        self.stamps = Stamps(context, stream, aof)
        self.positions = Positions(context, stream, aof)
        self.lost_writes = LostWrites(context, self.history, self.positions)
        self.last_copy = LastCopy(context, self.history, self.lost_writes)
        self.full_sync = FullSyncSender(context, stream, aof)
        self.psync_server = PsyncServer(
            context, stream, self.full_sync, self.stamps, self.positions, self.may_lack_writes
        )
        self.failover = CoordinatedFailover(
            context, stream, blocked, self.follow_primary, self.become_primary
        )
        self.primary_link: PrimaryLink | None = None
        self._new_receiver = partial(
            FullSyncReceiver,
            context=context,
            stream=stream,
            psync_server=self.psync_server,
            rdb=rdb,
            aof=aof,
            last_copy=self.last_copy,
            positions=self.positions,
            on_full_sync=on_full_sync,
            drop_link=self._drop_primary_link,
        )
        self._link_ids = count(1)
        self.loaded_open_slots: bytes | None = None
        """The open slots in the snapshot from which this node resumed."""
        self._loaded_database = 0
        """The selected database in that snapshot, or at the fork to which this node has returned."""
        self.loaded_handoffs = b""
        """The records of slot migrations at the offset from which this node resumed."""
        self.loaded_imports: list[Handoff] = []
        """The unfinished imports in the loaded files. The nodes.conf of Redis or Valkey has no handoffs."""
        # Until this node has joined its cluster, and the journal of migrations takes over.
        context.records.register(Record.HANDOFFS, RecordHandler((HANDOFFS_FIELD,), self._load_imports))
        self._loaded_offset: int | None = None
        """The offset from which this node resumed, if its snapshot had one."""
        self.is_restart_clean = False
        """Whether the loaded files are those of the clean stop that nodes.conf records."""
        self.on_acknowledged: Callable[[], None] = lambda: None

    def advance(self) -> None:
        """Do one turn's share of the full syncs and catch-ups."""
        if self.full_sync.diskless or self.full_sync.from_disk:
            self.full_sync.advance(self._context.keyspace.steady_ms)
        for replica in list(self.stream.catching_up):
            self.stream.catch_up(replica)

    def tick(self, steady_ms: int) -> None:
        """Run the periodic work of all parts."""
        if self.primary_link is not None:
            self.primary_link.tick(steady_ms)
        self.positions.tick()
        self.stamps.advance()
        self.failover.tick()
        self.psync_server.tick(steady_ms)
        if self.last_copy.has_placed_data and self._leads_shard:
            self.last_copy.accept_placed_data()

    @property
    def _leads_shard(self) -> bool:
        """Whether this node serves slots, and no replica with newer data can make it stand aside."""
        cluster = self._context.cluster
        if cluster is None or not (cluster.view.state_ok and cluster.view.myself.owns_slots):
            return False
        durable = cluster.durable_state
        return not self.stamps.may_yield if durable is None else durable.leading is not None

    def may_lack_writes(self) -> bool:
        """Whether this node has only the keys of its last snapshot before a crash, and has not served them.

        An AOF outlasts a crash. If it is behind, an operator has probably restored it or cut a mistake from
        it. Such a file, like a placed snapshot, is meant to replace the shard's data.
        """
        context = self._context
        if context.config.appendonly or context.gates.is_durable or self.last_copy.has_placed_data:
            return False
        return not (self.is_restart_clean or context.has_served) and bool(len(context.keyspace))

    def due_ms(self) -> int:
        """NOW while a full sync or a catch-up is running, so that `advance` is called in every turn."""
        return (
            NOW if self.stream.catching_up or self.full_sync.diskless or self.full_sync.from_disk else NEVER
        )

    def latest_ms(self) -> int:
        """NOW if `advance` has work that waits for neither a socket nor a timer."""
        has_room = any(replica.has_room for replica in self.stream.catching_up)
        return NOW if has_room or self.full_sync.wants_turn else NEVER

    def acknowledge(self, replica: Replica, offset: int) -> None:
        """Handle REPLCONF ACK, which may complete a FAILOVER, WAIT or WAITAOF."""
        self.psync_server.acknowledge(replica, offset)
        self.failover.tick()
        self.on_acknowledged()
        blocked_on_replicas.end_waits(self._blocked)

    def progress(self, primary: str | None = None) -> ReplicationProgress:
        """Report the offset and the state of the primary link to the cluster. `primary` is a node id.

        `has_current_files` says whether the data files have all writes. A replica may not take over early
        while it shuts down, or after it has discarded writes that it received.
        """
        link = self.primary_link
        has_aof = self._context.config.appendonly
        if link is None:
            is_link_up = False
            last_seen_ms = link_opened_ms = None
            may_take_over_early = True
            noted_marker = self.markers.noted
        else:
            is_link_up = link.is_connected
            last_seen_ms = link.last_seen_ms
            link_opened_ms = link.opened_ms
            is_shutting_down = self._context.gates.pause.shutdown_until_ms
            may_take_over_early = not (link.has_discarded_input or is_shutting_down)
            noted_marker = None
        if has_aof:
            has_current_files = self._aof.is_whole and self._aof.error is None
        else:
            has_current_files = self.rdb.has_current_snapshot
        # This runs before every event of the cluster, and keywords would double the cost of the call.
        return ReplicationProgress(
            self.history.offset,
            is_link_up,
            last_seen_ms,
            primary,
            self.stream.marker,
            may_take_over_early,
            self.markers.report_persistence(),
            noted_marker,
            has_current_files,
            has_aof,
            link_opened_ms,
        )

    @property
    def reported_link_state(self) -> LinkState:
        """The state of the primary link for INFO and ROLE. A full sync lasts until the RDB file has it."""
        assert self.primary_link is not None
        is_unsaved = self.primary_link.is_connected and self.rdb.is_saving_full_sync
        return LinkState.SYNC if is_unsaved else self.primary_link.state

    def _drop_primary_link(self, reason: str) -> None:
        assert self.primary_link is not None
        self.primary_link.drop(reason)

    def link_by_id(self, link_id: int) -> PrimaryLink | None:
        """Return the primary link if it still uses this connection."""
        link = self.primary_link
        return link if link is not None and link.link_id == link_id else None

    def resume(
        self, auxiliary: Mapping[bytes, bytes], *, is_replica: bool, stop: CleanStop | None = None
    ) -> None:
        """Continue the history of the snapshot that was loaded at startup, if it has one.

        Why: otherwise every restart would cost a full sync, and a primary's restart one for each replica.
        The rule: a replica asks for the byte after the snapshot. A primary takes a new ID, because it may
        have written more before it stopped. Only replicas at the snapshot's exact offset can continue.
        In a cluster, an empty dataset gets no history, unless it is that of a clean stop. Its offset would
        look as good as a replica's, and defeat the rule that protects the replicas of an empty primary.
        """
        self.positions.loaded.load(auxiliary)
        self.loaded_imports = parse_imports(auxiliary)
        keyspace = self._context.keyspace
        position = parse_position(auxiliary)
        if position is None:
            return
        replid, offset, database = position
        is_from_stop = stop is not None and offset == stop.offset
        may_be_lost = self._context.config.cluster_enabled and not (len(keyspace) or is_from_stop)
        if may_be_lost or database >= len(keyspace.databases):
            return
        self.history.adopt(replid, offset)
        self._loaded_offset = offset
        self.loaded_handoffs = parse_published_handoffs(auxiliary)
        self.loaded_open_slots = auxiliary.get(open_slot_encoding.FIELD, b"")
        if is_replica:
            self._loaded_database = database
        else:
            self.stream.branch_history(database)
            self.stream.keep_backlog()

    def _load_imports(self, argument: bytes) -> None:
        """Take the handoffs from a record of the AOF. Other servers' imports have their own commands."""
        foreign = [each for each in self.loaded_imports if each.peer == FOREIGN_PEER]
        recorded = parse_imports({HANDOFFS_FIELD: argument.partition(b"=")[2]})
        self.loaded_imports = foreign + [each for each in recorded if each.peer != FOREIGN_PEER]

    def files_loaded(self, stop: CleanStop | None, *, is_replica: bool) -> None:
        """At startup: continue at the offset of a clean stop, if the loaded files match its record.

        An AOF has no position. The record stands in for it, so that offsets never decrease in planned
        operations (see `shoal.cluster.health.clean_stops`). The ID is new, so a full sync follows.
        """
        self.is_restart_clean = stop is not None and self._matches(stop)
        if stop is None or not self.is_restart_clean:
            self.provenance.begin_if_empty()
        elif self._loaded_offset is None and stop.offset:
            self.history.offset = stop.offset
            if not is_replica:
                self.stream.keep_backlog()  # or writes would not advance the offset

    def _matches(self, stop: CleanStop) -> bool:
        """Whether the loaded files can be those of this stop: by their offset, or else by having keys.

        A clean stop records in nodes.conf its offset and whether there were keys. The latter is None if an
        unfinished script may have changed that.
        """
        if self._loaded_offset is not None:
            return self._loaded_offset == stop.offset
        had_keys = bool(len(self._context.keyspace) or self.rdb.keys_expired)
        if stop.has_keys is None:
            return had_keys or bool(self.positions.loaded.segments)  # lost files leave no ancestry
        return had_keys == stop.has_keys

    # --- becoming a replica ------------------------------------------------------------------------

    def follow_primary(self, host: str, port: int) -> None:
        """Replicate from this address, if not already. Dataset and history stay until the primary answers."""
        context = self._context
        link = self.primary_link
        if link is not None and (link.host, link.port) == (host, port) and not self._is_obsolete(link):
            return
        if context.gates.is_primary:
            context.gates.is_primary = False
            context.effects.append(RoleChanged())
            self._disconnect_blocked_clients()
            self._on_demotion()
            self._return_to(self.stream.unused_fork)
        self._replace_link(host, port)
        if context.cluster is None:
            context.config.replicaof = (host, port)
        context.log(Level.NOTICE, f"Connecting to MASTER {host}:{port}")

    def _return_to(self, fork: ResumePoint | None) -> None:
        """On a demotion, go back to the former replication ID, if there is a `fork` to continue from."""
        self.stream.private_fork = None
        if fork is not None:
            self.positions.return_to_fork()
            self._loaded_database = fork.database

    def return_to_snapshot(self) -> bool:
        """Before a demotion, go back to the position of the loaded snapshot if no key has changed since.

        A primary restates its slot migrations as it starts, and those entries would cost it a full sync.
        After a True, the caller must restore `loaded_open_slots` and `loaded_handoffs`.
        """
        fork = self.stream.private_fork
        history = self.history
        if fork is None or self._context.has_served or self._context.keyspace.changes:
            return False
        writes = self.positions.list_writes(history.replid, fork.offset, history.offset)
        if writes is None or writes:
            return False
        self._return_to(fork)
        return True

    def _is_obsolete(self, link: PrimaryLink) -> bool:
        """Whether the link has synced before its primary changed shards. It must not vouch for our data.

        `awaits_copy` is set when this node changes shards, until it has synced. A link that has synced before
        would make the cluster take the old dataset for the new shard's.
        """
        cluster = self._context.cluster
        return cluster is not None and cluster.view.awaits_copy and link.last_seen_ms is not None

    def _disconnect_blocked_clients(self) -> None:
        """End the waits for replicas or keys, which a replica cannot complete.

        A client that waits for keys and follows redirects has its command run again. Other clients get an
        error and are disconnected, except for the links of proxy nodes.
        """
        has_cluster_clients = self._context.cluster is not None and not self._context.gates.serves_any_slot
        for reason in (BlockReason.WAIT, BlockReason.KEYS):
            for session in self._blocked.waiting_for(reason):
                follows_redirects = has_cluster_clients or session.follows_redirects
                if session.is_link:
                    self._blocked.refuse_blocked(session, CommandError(NO_PRIMARY))
                elif follows_redirects and reason is BlockReason.KEYS and not session.readonly:
                    self._blocked.start_over(session)
                else:
                    self._blocked.end_wait_soon(session, CommandError(_UNBLOCKED))
                    session.close_after_reply()

    def _replace_link(self, host: str, port: int) -> None:
        """Close the primary link, if any, and open one to this address. It keeps the selected database."""
        database = self._loaded_database
        if self.primary_link is not None:
            database = self.primary_link.database_index
            self.primary_link.stop()
        link = self.primary_link = PrimaryLink(
            host,
            port,
            database,
            context=self._context,
            stream=self.stream,
            psync_server=self.psync_server,
            failover=self.failover,
            aof=self._aof,
            markers=self.markers,
            last_copy=self.last_copy,
            stamps=self.stamps,
            positions=self.positions,
            replay=self._replay,
            new_receiver=self._new_receiver,
            link_ids=self._link_ids,
        )
        self.stream.primary_database = lambda: link.database_index
        link.connect(delay_ms=0)

    def end_keeping(self, *, may_go_on: bool) -> None:
        """Continue or give up the full sync that waits for `KeepDataset`."""
        self.last_copy.finish(may_go_on=may_go_on)
        if self.primary_link is not None:
            self.primary_link.end_keeping()

    # --- becoming a primary ------------------------------------------------------------------------

    def become_primary(self) -> None:
        """Continue as a primary with the current dataset. Does nothing on a primary."""
        context = self._context
        if context.gates.is_primary:
            return
        context.gates.is_primary = True
        context.gates.first_sync_ms = None
        self.last_copy.is_redirected = False
        context.keyspace.local_expiries.clear()
        if self.primary_link is not None:
            self.primary_link.stop()
            database = self.primary_link.database_index
            self.primary_link = self.stream.primary_database = None
            context.gates.is_primary_link_down = False
            self._loaded_database = 0
            self.stream.force_select()
            self.stream.branch_history(database)
            if context.cluster is not None and not context.cluster.is_durable and self.history.offset:
                self.stream.keep_backlog()  # a sibling at our offset must not look current after a write
            self.psync_server.alone_since_ms = context.keyspace.steady_ms
            self.psync_server.disconnect_replicas()
            self.stamps.advance(is_promotion=True)
        if context.cluster is None:
            context.config.replicaof = None
        context.log(Level.NOTICE, "MASTER MODE enabled")
        context.effects.append(RoleChanged())

    def discard_dataset(self) -> None:
        """Stop replicating and delete the keys. The caller must have the data files replaced.

        The offset and the marker go too. With them, the empty dataset would pass for a copy of the shard's.
        """
        was_replica = self.primary_link is not None
        if was_replica:
            self.become_primary()
            self.stream.marker = None  # a primary keeps it, because its confirmations go on counting
        self.psync_server.disconnect_replicas()
        self.last_copy.has_placed_data = False
        self.stream.restart_history()
        self.history.initial_replid = self.history.replid
        self.history.timeline = Timeline()
        self._context.keyspace.flush()
        # A primary's keys were outdated, and so are its replicas'. They must not take that for a loss.
        self.positions.begin([] if was_replica else self.positions.segments())
        if self._context.config.appendonly:
            self._aof.suspend()

    def take_over(self, replid: str) -> None:
        """Handle PSYNC … FAILOVER, with which the primary asks to swap roles."""
        cluster = self._context.cluster
        if self.primary_link is None or (cluster is not None and cluster.view.myself.is_replica):
            raise CommandError("ERR PSYNC FAILOVER can't be sent to a master.")
        if replid != self.history.replid:
            raise CommandError("ERR PSYNC FAILOVER replid must match my replid.")
        self.become_primary()
