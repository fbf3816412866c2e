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
- But if our former shard has lost all its slots, and we have not seen the keys move, any other data counts.
  And if it works, none does.
- Related data are saved if the shard has gone back to files that lack some of them (see stamps.py).
- So are placed data, from a snapshot that an operator has put into this node's folder, unless the primary's
  are the same. They become the shard's once this node serves them (see placed_snapshot.py in the runtime).
- If the file cannot be written, the replica keeps its data, drops the link and tries again.
- Any other dataset is saved if its files have writes that the primary lacks, as after an ordinary failover.
  Redis deletes those. They are not worth a shard without a replica, so the sync goes on if that save fails.
Why it ends: an operator makes room, or sets `replica-kept-copies` to 0.

The keys of single slots are saved in the same way (see `cluster/migration/key_remover.py`).
A dataset's *timeline* has the time of its last writes.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Mapping, Sequence
from functools import partial
from typing import NamedTuple

from shoal.node.persistence.unserved_slots import Keeping, partial_slots, read_handoffs
from shoal.node.replication.ancestry import Segment
from shoal.node.replication.history import History
from shoal.node.replication.timeline import parse_timeline
from shoal.node.server.replication.lost_writes import LostWrites, Snapshot
from shoal.node.server.replication.provenance import INITIAL_REPLID, SHARD, parse_id
from shoal.node.server.state.arbiter import DatasetJob
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.effects import KeepDataset, Need

POLL_MS = 100


class KeptFile(NamedTuple):
    """A kept copy, as its header describes it. One that the node has only renamed has just a time."""

    path: str
    unix_seconds: int
    cause: Keeping | None
    slots: int
    ancestry: Sequence[Segment] = ()


class LastCopy:
    """Decides when the dataset must be saved aside, and tracks the `KeepDataset` effect that does it."""

    def __init__(self, context: ServerContext, history: History, lost_writes: LostWrites) -> None:
        self._context = context
        self._history = history
        self._lost_writes = lost_writes
        self.is_redirected = False
        """Whether REPLICAOF has named a primary with which this node has not synced yet."""
        self.files: list[KeptFile] = []
        """The copies in this node's folder. The runtime updates them."""
        self.has_placed_data = False
        """Whether the dataset is from a placed snapshot, and this node has neither served it nor synced."""
        self.unreported_copy = ""
        """The path to which a placed snapshot was moved at startup, until the history has that."""
        self.failures = 0
        """The number of consecutive attempts that have failed."""
        self._on_finished: Callable[[bool], None] | None = None
        """Takes the result of the running save."""
        self._saved: tuple[str, int] | None = None
        """The replication ID and offset of the last copy for a full sync."""

    @property
    def is_saving(self) -> bool:
        return self._on_finished is not None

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
        if self.has_placed_data and not self._lost_writes.has_same_writes(snapshot.segments):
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
        if self._has_copy():
            self._saved = position
            return False
        if not self.is_saving:
            request = KeepDataset(need, Keeping.FULL_SYNC, partial=self._partial_slots(), relation=relation)
            self._begin(request, partial(self._note_saved, position))
        return True

    def _has_copy(self) -> bool:
        """Whether this node has saved the same dataset aside before a restart."""
        ancestries = (file.ancestry for file in self.files if file.cause is Keeping.FULL_SYNC)
        return not self.is_saving and any(map(self._lost_writes.has_same_writes, ancestries))

    def _partial_slots(self) -> int:
        """Return the slots in which an unfinished import may have left a part of a value."""
        cluster = self._context.cluster
        handoffs = () if cluster is None else cluster.view.handoffs.values()
        published = read_handoffs(self._context.published_handoffs)  # a change of shards drops the others
        return partial_slots([*handoffs, *published])

    def _note_saved(self, position: tuple[str, int], may_go_on: bool) -> None:
        self._saved = position if may_go_on else None

    def keep(self, request: KeepDataset) -> Generator[int, None, bool]:
        """Save some slots, after any running save. Yields delays, and returns whether the keys may go."""
        while self.is_saving:
            yield POLL_MS
        results: list[bool] = []
        self._begin(request, results.append)
        while not results:
            yield POLL_MS
        return results[0]

    def _begin(self, request: KeepDataset, on_finished: Callable[[bool], None]) -> None:
        self._on_finished = on_finished
        self._context.effects.append(request)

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
        unless our former shard is lost. A former shard that works needs no copy at all.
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
        if not self._expects_other_data(auxiliary):
            return bool(initial_replid) or 2 * keys < own_keys
        cluster = self._context.cluster
        return 2 * keys < own_keys and not (cluster is not None and cluster.has_data_of_working_shard)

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

    def finish(self, *, may_go_on: bool) -> None:
        """Record the result of `KeepDataset`. `may_go_on` says whether the dataset may be replaced now."""
        assert self._on_finished is not None
        self._on_finished(may_go_on)
        self._on_finished = None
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
