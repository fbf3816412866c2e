"""The primary's side of PSYNC: admits replicas, chooses partial resync or full sync, and drops dead ones.

A replica may report the age of its data as a stamp (`stamps.py`). In durable mode, the stream has markers
(`marker_log.py`).

A replica that counts as a member of this cluster must have proved the `cluster-secret`. A primary
`refuses_psync` after a restart that may have lost data, while a replica may take over.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from shoal.cluster.effects import Level
from shoal.cluster.events import ReplicaAhead, SyncRefused
from shoal.cluster.state.markers import Term
from shoal.node.persistence.rdb_writer import has_expiring_fields, needs_redis_8_8
from shoal.node.replication.psync_client import FROM_FALLBACK
from shoal.node.replication.stream import (
    PING,
)
from shoal.node.resp.replies import CommandError, Reply
from shoal.node.server.replication.full_sync_sender import FullSyncSender
from shoal.node.server.replication.positions import Positions
from shoal.node.server.replication.stamps import REPLICA_IS_AHEAD, Stamps
from shoal.node.server.state.command_entry import CommandEntry
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.link_proof import is_expelled, require_member
from shoal.node.server.state.session import Session
from shoal.node.server.writes.replica import Replica, ReplicaState
from shoal.node.server.writes.replication_stream import ReplicationStream

if TYPE_CHECKING:
    from shoal.cluster.state.node import Node


def _may_have_left_shard_of(replica: Replica, me: Node) -> bool:
    """Whether our dataset may be of another shard than the replica expects.

    A node that we do not know has never got our shard ID. To it, any primary that we follow may be foreign.
    """
    if replica.expected_shard:
        return replica.expected_shard != me.shard_id
    return bool(replica.expected_primary) and me.is_replica


def _has_address_of(replica: Replica, node: Node) -> bool:
    """Whether a replica has this cluster node's address, which identifies one that sends no node ID."""
    return replica.port != 0 and node.ip == replica.host and replica.port in (node.tcp_port, node.tls_port)


class PsyncServer:
    """Manages replicas from their first REPLCONF until they disconnect.

    `may_lack_writes` says whether this node has only the snapshot that a crash has left.
    """

    def __init__(
        self,
        context: ServerContext,
        stream: ReplicationStream,
        full_sync: FullSyncSender,
        stamps: Stamps,
        positions: Positions,
        may_lack_writes: Callable[[], bool],
    ) -> None:
        self._context = context
        self._stream = stream
        self._full_sync = full_sync
        self._stamps = stamps
        self._positions = positions
        self._may_lack_writes = may_lack_writes
        self.tell_cluster: Callable[[ReplicaAhead | SyncRefused], None] = lambda event: None
        self._by_session_id: dict[int, Replica] = {}
        self._last_ping_ms = context.keyspace.steady_ms
        self.alone_since_ms = context.keyspace.steady_ms
        """The start of `repl-backlog-ttl`: when the last replica left, or this node became a primary."""
        self.reset_statistics()

    def reset_statistics(self) -> None:
        self.requested_full_syncs = 0
        self.partial_syncs = 0
        self.refused_partial_syncs = 0

    def replica_of(self, session: Session) -> Replica:
        """Return a client's replica state, creating it on first use."""
        replica = self._by_session_id.get(session.id)
        if replica is None:
            replica = self._by_session_id[session.id] = Replica(session, self._context.keyspace.steady_ms)
        return replica

    # --- PSYNC and SYNC ----------------------------------------------------------------------------

    def psync(self, session: Session, replid: str, offset: int) -> None:
        """Start a partial resync at `offset` if possible, otherwise a full sync."""
        replica = self.replica_of(session)
        history = self._stream.history
        if replid != "?":  # or the replica does not vouch for its data
            self._yield_if_behind(replica)
        self._compare_with(replica, replid, offset - 1)
        self._check_can_serve(replica)
        self._stamps.advance()  # a snapshot must show it if this node has gone on from older files
        fallback = None if history.continues(replid, offset) else self._usable_fallback(replica)
        replid, offset = fallback or (replid, offset)
        if history.continues(replid, offset):
            reply = b"+CONTINUE %b" % history.replid.encode() if replica.knows_second_id else b"+CONTINUE"
            # A Shoal also gets the last offset of the former ID, to know which writes belong to which ID.
            if replica.is_shoal and replid != history.replid:
                reply += b" %d" % (history.second_offset - 1)
            if fallback is not None:
                reply += b" " + FROM_FALLBACK
            self._attach(replica)
            session.send_bytes(reply + b"\r\n")
            self._stream.put_online(replica, offset)
            self.partial_syncs += 1
            self._context.log(Level.NOTICE, f"Partial resynchronization request from {replica.name} accepted")
            return
        if replid != "?":  # which asks for a full sync
            self.refused_partial_syncs += 1
        self._begin_full_sync(replica)

    def _usable_fallback(self, replica: Replica) -> tuple[str, int] | None:
        """Return the replica's earlier position, if it can continue from there under our second ID.

        Its newest ID may be that of a restarted primary, which did not know yet that we have replaced it.
        """
        history = self._stream.history
        fallback = replica.fallback
        if fallback is None or not replica.is_shoal:
            return None
        return fallback if fallback[0] == history.second_replid and history.continues(*fallback) else None

    def sync(self, session: Session) -> None:
        """Start a full sync for a client that does not speak PSYNC."""
        replica = self.replica_of(session)
        self._check_can_serve(replica)
        replica.speaks_psync = False
        self._begin_full_sync(replica)

    def _yield_if_behind(self, replica: Replica) -> None:
        """After a crash, tell the cluster if a member has all our writes and more. It then refuses PSYNC."""
        if replica.node_id and self._may_lack_writes() and self._positions.is_superseded_by(replica.ancestry):
            require_member(self._context, replica.session, "NOMASTERLINK")
            self.tell_cluster(ReplicaAhead(replica.node_id, replica.timeline.stamp or (0, 0)))

    def _compare_with(self, replica: Replica, replid: str, offset: int) -> None:
        """While this primary refuses PSYNC, note whether a member has newer data than its files."""
        cluster = self._context.cluster
        if cluster is None or not cluster.view.refuses_psync:
            return
        if replica.node_id:
            require_member(self._context, replica.session, "NOMASTERLINK")
        for node in cluster.view.others():
            if node.id == replica.node_id or (not replica.node_id and _has_address_of(replica, node)):
                self._positions.compare_with(node.id, replica.ancestry, replid, offset)

    def _check_can_serve(self, replica: Replica) -> None:
        """Raise CommandError if this replica must not sync from this node now.

        The five checks after the first protect what may be the last copy of a shard's data. A full sync would
        replace it if this node has inherited the address of the replica's primary, was reset or moved to
        another shard in the replica's absence, or restarted with less data.
        """
        cluster = self._context.cluster
        expected = replica.expected_primary
        if replica.node_id or replica.term is not None:  # any other replica is outside the cluster
            require_member(self._context, replica.session, "NOMASTERLINK")
        if replica.timeline.stamp and self._stamps.must_yield_to(replica.timeline):
            # The cluster then makes this primary stand aside, so that the replica can take over.
            self.tell_cluster(ReplicaAhead(replica.node_id, replica.timeline.stamp))
            raise CommandError(REPLICA_IS_AHEAD)
        if expected and (cluster is None or cluster.view.myself.id != expected):
            raise CommandError(f"NOMASTERLINK Can't SYNC: node {expected} is no longer at this address")
        if cluster is not None and _may_have_left_shard_of(replica, cluster.view.myself):
            raise CommandError("NOMASTERLINK Can't SYNC: this node has left the replica's shard")
        if cluster is not None and (
            cluster.view.refuses_psync or self._predates(replica, cluster.view.myself)
        ):
            raise CommandError("NOMASTERLINK Can't SYNC while a replica with more data may take over")
        if cluster is not None and cluster.durable_state is not None:
            self._check_term(replica, cluster.durable_state.leading)
        if expected and replica.cluster_databases < (databases := self._context.config.cluster_databases):
            # Its SELECT would fail, and the following writes would go to another database.
            raise CommandError(f"NOMASTERLINK Can't SYNC: the replica needs cluster-databases {databases}")
        if self._would_mix_databases(replica):
            raise CommandError("NOMASTERLINK Can't SYNC: the replica needs cluster-whole-databases yes")
        if self._context.gates.is_primary_link_down:
            raise CommandError("NOMASTERLINK Can't SYNC while not connected with my master")
        if not replica.wants_everything and not replica.knows_end_mark:
            raise CommandError("ERR Filtered replica requires EOF capability")

    def _predates(self, replica: Replica, me: Node) -> bool:
        """Whether our files are from before this shard had slots (see old_files.py in the cluster).

        They are if we know of no slots, and the replica's data was written under a later config epoch.
        """
        ours = self._stream.history.timeline.stamp
        theirs = replica.timeline.stamp
        if theirs is None or me.shard_primary.slot_count:
            return False
        return theirs.epoch > max(me.config_epoch, ours.epoch if ours else 0)

    def _would_mix_databases(self, replica: Replica) -> bool:
        """Whether the replica is a cluster member that does not run Shoal, while databases above 0 are used.

        Redis ignores a SELECT in cluster mode, so it would write all keys to database 0, and could then take
        over. Only its address tells it from a standalone replica, which is welcome.
        """
        cluster = self._context.cluster
        if cluster is None or replica.expected_primary or not self._context.keyspace.whole_databases:
            return False
        return any(_has_address_of(replica, node) for node in cluster.view.nodes.values())

    def _check_term(self, replica: Replica, leading: Term | None) -> None:
        """In durable mode, refuse a replica until our term has begun, or if it has promised another term.

        `leading` is the term that this node leads, if any. A term begins with its first marker.
        """
        marker = self._stream.marker
        has_begun = marker is not None and marker.term == leading
        if self._stream.is_origin and not has_begun:
            raise CommandError("NOMASTERLINK Can't SYNC while another node may have newer data")
        if replica.term not in (None, leading):
            raise CommandError("NOMASTERLINK Can't SYNC: the replica has promised another term")

    def _check_can_read(self, replica: Replica) -> None:
        """Refuse to send a snapshot that the replica cannot load.

        After NOMASTERLINK, it retries in a second. After any other error, it would retry at once.
        """
        if not replica.wants_data:
            return
        keyspace = self._context.keyspace
        # Redis announces no version. One that is too old refuses the snapshot by its header.
        if replica.valkey_version and not replica.is_shoal and needs_redis_8_8(keyspace):
            reason = "there are values of Redis 8.8 here, such as arrays, which the replica cannot read"
        elif not replica.reads_expiring_fields and has_expiring_fields(keyspace):
            version = ".".join(map(str, replica.valkey_version))
            reason = f"fields of hashes expire here, which Valkey {version} does not know (9.0 does)"
        else:
            return
        self._context.log(Level.WARNING, f"Replica {replica.name} gets no copy: {reason}")
        raise CommandError(f"NOMASTERLINK Can't SYNC: {reason}")

    def _begin_full_sync(self, replica: Replica) -> None:
        """Attach a replica and request its snapshot. The backlog is created if there is none."""
        self._check_can_read(replica)
        stream = self._stream
        if stream.history.backlog is None:
            if stream.is_origin:
                stream.restart_history()  # without a backlog, our writes have not advanced the offset
            stream.keep_backlog()
        self.requested_full_syncs += 1
        self._context.log(Level.NOTICE, f"Full resync requested by replica {replica.name}")
        self._attach(replica)
        self._full_sync.request(replica, self._context.keyspace.steady_ms)

    def _attach(self, replica: Replica) -> None:
        """Turn a client into an attached replica."""
        keyspace = self._context.keyspace
        replica.session.is_replica_link = True
        replica.last_seen_ms = keyspace.steady_ms
        # Redis and Valkey encode expiring hash fields differently, so RESTORE of those is sent as commands.
        if not replica.is_shoal:
            keyspace.restores_as_commands = True
        self._disconnect_earlier_links(replica)
        self._stream.attached.append(replica)
        self._stream.private_fork = None

    def _disconnect_earlier_links(self, replica: Replica) -> None:
        """Close other connections of the same cluster node.

        We may not have noticed that it gave up its last one. WAIT would count it twice.
        """
        for earlier in self._stream.attached:
            if replica.node_id and earlier.node_id == replica.node_id:
                self._context.log(Level.NOTICE, f"Replica {replica.name} has replaced its connection")
                self._full_sync.disconnect(earlier)

    # --- attached replicas -------------------------------------------------------------------------

    def acknowledge(self, replica: Replica, offset: int) -> None:
        """Record an acknowledgment. The first one after a diskless full sync puts the replica online."""
        replica.acked_offset = max(replica.acked_offset, offset)
        replica.has_acknowledged = True
        replica.last_seen_ms = self._context.keyspace.steady_ms
        if replica.state is ReplicaState.AWAITING_ACK and replica.next_offset is not None:
            self._stream.put_online(replica, replica.next_offset)
            self._context.log(Level.NOTICE, f"Synchronization with replica {replica.name} succeeded")

    def tick(self, steady_ms: int) -> None:
        """Supervise and ping the replicas. Without replicas, free the backlog after `repl-backlog-ttl`."""
        config = self._context.config
        stream = self._stream
        if not stream.attached:
            is_expired = 0 < config.repl_backlog_ttl * 1000 < steady_ms - self.alone_since_ms
            if is_expired and stream.is_recording and not self._sends_markers:
                stream.restart_history()  # writes go uncounted from now on, which invalidates the offset
                if config.cluster_enabled:
                    stream.history.offset += 1  # so an absent replica no longer looks current in an election
            return
        self.alone_since_ms = steady_ms
        self._full_sync.tick(steady_ms)
        for replica in list(stream.attached):
            self._enforce_limits(replica, steady_ms)
        is_ping_due = steady_ms - self._last_ping_ms >= config.repl_ping_replica_period * 1000
        # A replica only forwards its primary's PINGs. A failover or a shutdown freezes the offset.
        if is_ping_due and stream.is_origin and not stream.is_frozen:
            self._last_ping_ms = steady_ms
            stream.forward_idle(PING)

    @property
    def _sends_markers(self) -> bool:
        """Whether durable mode is on. Its markers need the backlog even while no replica is attached."""
        return self._context.cluster is not None and self._context.cluster.is_durable

    def _enforce_limits(self, replica: Replica, steady_ms: int) -> None:
        """Disconnect a replica that has timed out, has a revoked cluster secret, or is too far behind."""
        context = self._context
        config = context.config
        limit = config.client_output_buffer_limit["replica"]
        replica.update_last_seen(steady_ms, is_in_transfer=self._full_sync.is_in_transfer(replica))
        if replica.speaks_psync and steady_ms - replica.last_seen_ms > config.repl_timeout * 1000:
            during = "(streaming sync)" if replica.is_online else "(full sync)"
            context.log(Level.WARNING, f"Disconnecting timedout replica {during}: {replica.name}")
            self._full_sync.disconnect(replica)
        elif is_expelled(context, replica.node_id, replica.session.member_secret):
            context.log(
                Level.WARNING, f"Closing replica {replica.name}: it began with another cluster-secret"
            )
            self._full_sync.disconnect(replica)
        elif replica.exceeds(limit, config.repl_backlog_size, self._stream.history.offset, steady_ms):
            context.log(Level.WARNING, f"Replica {replica.name} takes its data too slowly; closing it")
            context.statistics.output_limit_disconnections += 1
            self._full_sync.disconnect(replica)

    def disconnect_replicas(self) -> None:
        """Make every replica reconnect, so that it learns the new replication ID."""
        for replica in self._stream.attached:
            self._full_sync.disconnect(replica)

    def disconnect_other_terms(self, term: Term) -> None:
        """Disconnect the replicas that have promised another term, because a connection serves only one."""
        for replica in self._stream.attached:
            if replica.term not in (None, term):
                self._full_sync.disconnect(replica)

    def forget(self, session: Session) -> None:
        """Drop the replica state of a disconnected client, if it has any."""
        replica = self._by_session_id.pop(session.id, None)
        if replica is not None and replica in self._stream.attached:
            self._full_sync.stop(replica)
            self._stream.attached.remove(replica)
            self.alone_since_ms = self._context.keyspace.steady_ms
            self._context.log(Level.NOTICE, f"Connection with replica {replica.name} lost.")

    def log_wrong_offset(self, session: Session) -> None:
        name = self.replica_of(session).name
        self._context.log(Level.WARNING, f"Replica {name} asks for synchronization but with a wrong offset")

    def log_stray_reply(self, session: Session, entry: CommandEntry | None, reply: Reply) -> None:
        """Log that a replica sent a command with a reply, which would corrupt the replication stream."""
        log = self._context.log
        if isinstance(reply, CommandError):
            text = reply.text.decode("utf-8", "replace")
            log(Level.WARNING, f"== CRITICAL == This master is sending an error to its replica: '{text}'")
        name = entry.spec.full_name if entry is not None else "unknown"
        log(
            Level.NOTICE,
            f"Replica generated a reply to command '{name}', disconnecting it: {session.address}",
        )
