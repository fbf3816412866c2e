"""A replica saves its dataset aside before a full sync replaces it with an unrelated or older one.

How it arises: a primary loses its data and serves again, because no replica could take over or because there
is no cluster. It may accept new writes before a replica returns.
Why it matters: that replica may have the last copy, and the full sync deletes it in memory and on disk.
The rule:
- Two datasets are related if they share a replication ID. The current IDs cannot always tell, because most
  restarts change them. So files and full syncs also carry the ID with which a dataset began, empty.
- If the primary's initial ID differs from ours, the complete snapshot waits until our dataset is in a file of
  its own. That file is written from memory, which is at least as recent as the data files.
- A primary that restarts without keys takes a new initial ID. Nothing is saved if its ancestry shows that it
  has all our writes, and so has deleted those keys (see lost_writes.py).
- Other data is no sign of a loss if this node was told to follow another primary. And Redis and Valkey
  send no initial ID. In both cases, we save only if over half of our keys would go.
- But if our former shard has lost its slots without a drain, as in a forced repair, any other data counts.
  Redis and Valkey record no drains, so a replica that has missed one of theirs saves a copy too.
- Related data are saved if the shard has gone back to files that lack some of them (see stamps.py).
- So are placed data, from a snapshot that an operator has put into this node's folder, unless the primary's
  are the same. They become the shard's once this node serves them (see placed_snapshot.py in the runtime).
- If the file cannot be written, the replica keeps its data, drops the link and tries again.
- Any other dataset is saved if its files have writes that the primary lacks, as after an ordinary failover.
  Redis deletes those. They are not worth a shard without a replica, so the sync goes on if that save fails.
- A node whose shard was drained in its absence also saves its keys before it deletes them, unless the
  drained primary had all its writes (see `shoal.cluster.slot_owners.drained_shards`).
- So does the source of a migration that has ended without it, for the keys of those slots. Its record is a
  handoff receipt (see `shoal.cluster.slot_owners.handoffs`). A node whose handoff may be outdated
  does the same (see `shoal.cluster.slot_owners.inherited_handoffs`).
Why it ends: an operator makes room, or sets `replica-kept-copies` to 0.

A shard is *drained* once its primary has given away all its slots and keys. A `Drain` is the cluster's record
of that. A dataset's *timeline* has the time of its last writes.
"""

from __future__ import annotations

from collections.abc import Mapping

from shoal.cluster.state.drain_records import Drain
from shoal.node.replication.ancestry import parse_segments
from shoal.node.replication.history import History
from shoal.node.replication.timeline import parse_timeline
from shoal.node.server.replication.lost_writes import LostWrites, Snapshot
from shoal.node.server.replication.positions import ANCESTRY
from shoal.node.server.replication.provenance import INITIAL_REPLID, SHARD, parse_id
from shoal.node.server.state.arbiter import DatasetJob
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.effects import KeepDataset, Need

DISCARD_RETRY_MS = 10_000


class LastCopy:
    """Decides when the dataset must be saved aside, and tracks the `KeepDataset` effect that does it."""

    def __init__(self, context: ServerContext, history: History, lost_writes: LostWrites) -> None:
        self._context = context
        self._history = history
        self._lost_writes = lost_writes
        self.is_redirected = False
        """Whether REPLICAOF has named a primary with which this node has not synced yet."""
        self.files: list[str] = []
        """The paths of the copies. The runtime updates them."""
        self.has_placed_data = False
        """Whether the dataset is from a placed snapshot, and this node has neither served it nor synced."""
        self.unreported_copy = ""
        """The path to which a placed snapshot was moved at startup, until the history has that."""
        self.failures = 0
        """The number of consecutive attempts that have failed."""
        self._saving: tuple[str, int] | None = None
        """What the running save is for, in the form of `_saved`."""
        self._saved: tuple[str, int] | None = None
        """The replication ID and offset of the last copy. For a `Drain`, its first two fields instead."""
        self._discard_retry_ms: int | None = None
        """While a discard is being prepared: the earliest time for the next attempt to save."""
        self._prepared: set[Drain] = set()
        """The records for which `prepare_discard` has finished."""

    @property
    def is_saving(self) -> bool:
        return self._saving is not None

    @property
    def blocks_discard(self) -> bool:
        """Whether outdated keys stay, because `prepare_discard` could not save them."""
        return self._discard_retry_ms is not None and self.failures > 0

    @property
    def _is_cache(self) -> bool:
        """Whether this node has no persistence, so that its keys may go if there is no place for a copy."""
        return not (self._context.config.save or self._context.config.appendonly)

    @property
    def _is_of_lost_shard(self) -> bool:
        cluster = self._context.cluster
        return cluster is not None and cluster.has_data_of_lost_shard

    def holds_back(self, snapshot: Snapshot, keys: int) -> bool:
        """Whether a complete snapshot with `keys` keys must wait until our dataset is saved aside.

        If so, this starts the save, unless one is running.
        """
        context = self._context
        position = (self._history.replid, self._history.offset)
        if position == self._saved or not (len(context.keyspace) and context.config.replica_kept_copies):
            return False
        auxiliary = snapshot.auxiliary
        is_ordinary_move = self._expects_other_data(auxiliary) and not self._is_of_lost_shard
        need = Need.OPTIONAL if self._is_cache or is_ordinary_move else Need.REQUIRED
        if self.has_placed_data and not self._lost_writes.has_same_writes(snapshot):
            relation = "other than"
        elif self._is_unrelated(snapshot, keys):
            relation = "unrelated to"
        elif self._has_lost_writes(auxiliary):
            relation = "from older files than"
        elif self._lost_writes.lacks_saved_writes(snapshot):
            relation = "partly older than"
            need = Need.BEST_EFFORT
        else:
            return False
        if self._saving is None:
            self._saving = position
            context.effects.append(KeepDataset(need, relation))
        return True

    def accept_placed_data(self) -> None:
        """Treat the dataset as this node's own from now on. A save replaces the placed file."""
        self.has_placed_data = False
        if self._context.config.save:
            self._context.arbiter.schedule(DatasetJob.SCHEDULED_SAVE)

    def report_loss(self, snapshot: Snapshot) -> None:
        """Say which writes the snapshot lacks, whether or not a copy was saved."""
        self._lost_writes.report(snapshot, expects_other_data=self._expects_other_data(snapshot.auxiliary))

    def _has_lost_writes(self, auxiliary: Mapping[bytes, bytes]) -> bool:
        """Whether our timeline shows writes that the shard has lost, by going back to older files."""
        primary = parse_timeline(auxiliary)
        return not self._expects_other_data(auxiliary) and self._history.timeline.has_writes_lost_by(primary)

    def _is_unrelated(self, snapshot: Snapshot, keys: int) -> bool:
        """Whether the snapshot, which has `keys` keys, is of another dataset, so that ours would be lost.

        If other data is expected, or the snapshot has no initial ID, it must have under half as many keys,
        unless our former shard is lost.
        """
        auxiliary = snapshot.auxiliary
        history = self._history
        own_keys = len(self._context.keyspace)
        initial_replid = parse_id(auxiliary.get(INITIAL_REPLID, b""))
        ours = {history.replid, history.second_replid, history.initial_replid} - {""}
        if snapshot.replid in ours or initial_replid in ours or self._lost_writes.has_all_writes(snapshot):
            return False
        if self._is_of_lost_shard:
            return True
        return bool(initial_replid and not self._expects_other_data(auxiliary)) or 2 * keys < own_keys

    def _expects_other_data(self, auxiliary: Mapping[bytes, bytes]) -> bool:
        """Whether this node was told to follow another dataset, by REPLICAOF or by a move to another shard.

        A primary that has yielded also awaits a copy, but from its own shard. So does a replica whose
        nodes.conf has lost the record of its first sync in a power failure.
        """
        cluster = self._context.cluster
        shard = parse_id(auxiliary.get(SHARD, b""))
        if cluster is None or (shard or cluster.view.myself.shard_id) == cluster.data_shard:
            return self.is_redirected
        return self.is_redirected or cluster.has_data_of_another_shard

    def may_discard(self, drain: Drain) -> bool:
        """Whether the keys that a record shows to be outdated may be deleted.

        They may if the drained primary had all our writes, or if `prepare_discard` has finished.
        """
        if drain in self._prepared:
            return True
        ancestry = drain.ancestry.encode()
        segments = parse_segments(ancestry)
        if not segments or self.has_placed_data:
            return False
        drained = Snapshot(segments[-1].replid, segments[-1].end, {ANCESTRY: ancestry})
        return self._lost_writes.has_all_writes(drained)

    def prepare_discard(self, drain: Drain, slots: int | None, *, is_required: bool = False) -> None:
        """Take the next step before outdated keys go: save them, or then report them.

        With `slots`, the record is a handoff receipt, and concerns only the keys of those slots. With
        `is_required`, even a cache keeps its keys if there is no place for the file.
        """
        context = self._context
        if self.is_saving or drain in self._prepared:
            return
        cause = drain.shard_id, drain.config_epoch  # not the offset, which expiries still advance
        now_ms = context.keyspace.steady_ms
        if cause == self._saved or not context.config.replica_kept_copies:
            if slots is None:
                self._release_dataset(is_saved=cause == self._saved)
            else:
                self._lost_writes.report_receipt(slots)
                self._saved = None
            self._prepared.add(drain)
            self.end_discard()
        elif self._discard_retry_ms is None or now_ms >= self._discard_retry_ms:
            if self._discard_retry_ms is None:
                self.failures = 0  # those of an earlier full sync
            self._discard_retry_ms = now_ms + DISCARD_RETRY_MS
            self._saving = cause
            need = Need.OPTIONAL if self._is_cache and not is_required else Need.REQUIRED
            context.effects.append(KeepDataset(need, relation=None, slots=slots))

    def _release_dataset(self, *, is_saved: bool) -> None:
        """Report that all keys of a drained shard go."""
        self._lost_writes.report_drain()
        self.has_placed_data = False
        self.failures = 0
        if is_saved:  # a full sync that follows needs no second copy
            self._saved = self._history.replid, self._history.offset

    def end_discard(self) -> None:
        """Forget the attempts of `prepare_discard`, because it has finished or its record is gone."""
        if self._discard_retry_ms is not None and not self.is_saving:
            self._discard_retry_ms = None
            self.failures = 0

    def finish(self, *, may_go_on: bool) -> None:
        """Record the result of `KeepDataset`. `may_go_on` says whether the dataset may be replaced now."""
        self._saved = self._saving if may_go_on else None
        self._saving = None
        self.failures = 0 if may_go_on else self.failures + 1

    def synced(self) -> None:
        """Reset the state after a successful sync.

        If a copy was saved, this schedules a BGSAVE. A restart from the old RDB file would save another.
        A placed file is replaced even without save rules, because no save of this node ever might.
        """
        if self.has_placed_data or (self._saved is not None and self._context.config.save):
            self._context.arbiter.schedule(DatasetJob.SCHEDULED_SAVE)
        self.has_placed_data = False
        self._saved = None
        self.is_redirected = False
        self.failures = 0
