"""Reports the writes that a full sync discards, because the primary lacks them.

How it arises: a primary is replaced, a replica that was behind wins an election, or a primary restarts from
older files or none. A partial resync never discards anything, so each such loss ends in a full sync.
Why it matters: clients were told that those writes had succeeded, and only this node knows of them.
The rule:
- Before the snapshot replaces the dataset, this node compares the two ancestries (see positions.py).
- Without a shared ID, all keys are lost if the two datasets began separately. If they did not, and both
  ancestries are complete, the primary has gone back to files from before its first replica.
- Two cases get a notice and no alarm: a node that was meant to get other data, and one that cannot tell.
  Other servers send no ancestry.
- In durable mode, only confirmed writes count. Any crash may leave others behind, which no client has seen.
- A node whose shard was drained in its absence deletes its keys without a full sync. It reports their number
  unless the drained primary had all its writes.

The fork of two ancestries is given here as the newest segment that they share: its index in ours, and their
version of it. `positions.py` explains segments.
Reports also go into the cluster's history, a list of recent events. `History` is the replication history.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from shoal.cluster.effects import Level
from shoal.cluster.state.history import Kind, Note, Tag
from shoal.cluster.state.loss_record import LossRecord
from shoal.node.replication.ancestry import (
    POSSIBLE,
    UNMEASURED,
    Loss,
    Segment,
    compare,
    find_fork,
    parse_last_writes,
    parse_segments,
)
from shoal.node.replication.history import History
from shoal.node.replication.timeline import parse_timeline
from shoal.node.server.replication.positions import ANCESTRY, LAST_WRITES, Positions
from shoal.node.server.replication.provenance import INITIAL_REPLID, parse_id
from shoal.node.server.state.context import ServerContext

CANNOT_TELL = "cannot tell whether its primary has all its writes, because they share no known replication ID"


class Snapshot(NamedTuple):
    """The primary's side of a full sync."""

    replid: str
    offset: int
    auxiliary: Mapping[bytes, bytes]

    @property
    def segments(self) -> list[Segment]:
        """The snapshot's ancestry. Other servers show only their current ID."""
        segments = parse_segments(self.auxiliary.get(ANCESTRY, b""))
        return segments or [Segment(self.replid, self.offset, written=self.offset)]


class LostWrites:
    """Compares the dataset with a snapshot that is about to replace it."""

    def __init__(self, context: ServerContext, history: History, positions: Positions) -> None:
        self._context = context
        self._history = history
        self._positions = positions
        self.last_report: LossRecord | None = None
        """The latest loss, for INFO and nodes.conf."""

    def has_all_writes(self, snapshot: Snapshot) -> bool:
        """Whether the ancestries prove that the snapshot lacks nothing."""
        ours = self._positions.segments()
        fork = find_fork(ours, snapshot.segments)
        return fork is not None and self._compare(ours, snapshot, *fork) is None

    def lacks_saved_writes(self, snapshot: Snapshot) -> bool:
        """Whether the snapshot certainly lacks writes that our files have.

        Durable mode loses only writes that it has not confirmed.
        """
        positions = self._positions
        saved = positions.segments() if self._context.config.appendonly else positions.in_snapshot
        fork = find_fork(saved, snapshot.segments)
        if fork is None or self._context.gates.is_durable:
            return False
        loss = self._compare(saved, snapshot, *fork)
        return loss is not None and loss.is_certain

    def has_same_writes(self, snapshot: Snapshot) -> bool:
        """Whether both ancestries end with the same write."""
        ours = _last_write(self._positions.segments())
        return ours is not None and ours == _last_write(snapshot.segments)

    def report(self, snapshot: Snapshot, *, expects_other_data: bool) -> None:
        """Report the writes that this node has and the snapshot lacks. Call this before loading it.

        `expects_other_data` says that this node was told to follow another dataset, by REPLICAOF or by a move
        to another shard. In durable mode, nothing is reported if the snapshot has our last confirmed write.
        """
        fork = find_fork(self._positions.segments(), snapshot.segments)
        if fork is None:
            if expects_other_data:
                self._report_other_data()
            elif len(self._context.keyspace) or self._predates_replication(snapshot):
                self._report_without_fork(snapshot)
            return
        loss = self._compare(self._positions.segments(), snapshot, *fork)
        is_durable = self._context.gates.is_durable
        if loss is None or (is_durable and self._history.timeline.confirmed <= fork[1].marker):
            return
        self._warn(loss)

    def report_drain(self) -> None:
        """Say how many keys go because the shard was drained. Which of them are lost is unknown."""
        keys = len(self._context.keyspace)
        reason = "its shard was drained in its absence, by a primary that may have lacked some of its writes"
        self._publish(f"discards all its keys ({keys}), because {reason}", Tag.MAY_DISCARD)

    def report_receipt(self, slots: int) -> None:
        """Give notice that the keys of these slots go, because their migration has ended without us."""
        self._notify(f"deletes its keys of {slots.bit_count()} slots, which a migration has left behind")

    def report_abandoned_copy(self, *, was_primary: bool) -> None:
        """Say how many keys this replica has as it leaves a shard that may lack some of its writes."""
        keys = len(self._context.keyspace)
        if keys or any(segment.has_writes for segment in self._positions.segments()):
            reason = "whose primary has failed, and may lack some of its writes"
            if was_primary:
                reason = "whose new primary may lack its last writes, because they have not synced"
            self._publish(f"gives up its copy of a shard (keys: {keys}) {reason}", Tag.MAY_DISCARD)

    def restore_report(self) -> None:
        """At startup, put the report from nodes.conf back into INFO and the history."""
        context = self._context
        cluster = context.cluster
        if cluster is None or (record := cluster.view.last_loss) is None:
            return
        self.last_report = record
        me = cluster.view.myself.id
        note = Note(Kind.ROLE, me, f"{me} {record.text}", tags=(record.tag,))
        age_ms = max(context.bus_ms - record.unix_ms, 0)
        cluster.history.add(note, context.keyspace.steady_ms - age_ms)

    def _compare(
        self, ancestry: list[Segment], snapshot: Snapshot, index: int, theirs: Segment
    ) -> Loss | None:
        """Return the writes of `ancestry` that the snapshot lacks, or None. The last two give the fork."""
        ours = ancestry[index:]
        if theirs.replid == snapshot.replid and ours[0].end <= theirs.end:
            ours[0] = ours[0]._replace(tail=0)  # it comes from the stream that the primary is still writing
        last_writes = parse_last_writes(snapshot.auxiliary.get(LAST_WRITES, b""))
        return compare(ours, theirs, last_writes, self._positions.list_writes)

    def _report_without_fork(self, snapshot: Snapshot) -> None:
        """Report a snapshot whose ancestry shares no replication ID with ours, as far as other signs tell.

        Another initial ID means that the primary has begun a new dataset. Otherwise the timelines may show
        that it has restarted from older files (see stamps.py).
        """
        history = self._history
        initial_replid = parse_id(snapshot.auxiliary.get(INITIAL_REPLID, b""))
        if initial_replid not in ("", history.initial_replid, history.replid, history.second_replid):
            keys = len(self._context.keyspace)
            text = f"discards all its keys ({keys}), because its primary has started over without them"
            self._publish(text, Tag.DISCARDS)
        elif history.timeline.has_writes_lost_by(parse_timeline(snapshot.auxiliary)):
            self._warn(UNMEASURED)
        elif self._predates_replication(snapshot):
            self._warn(POSSIBLE)
        else:
            self._notify(CANNOT_TELL, Tag.CANNOT_COMPARE)

    def _predates_replication(self, snapshot: Snapshot) -> bool:
        """Whether the snapshot is of our dataset, but lacks all that followed its first replica.

        A complete ancestry begins before that, when the offset still was 0.
        """
        if parse_id(snapshot.auxiliary.get(INITIAL_REPLID, b"")) != self._history.initial_replid:
            return False
        ours = self._positions.segments()
        theirs = parse_segments(snapshot.auxiliary.get(ANCESTRY, b""))
        are_complete = bool(theirs) and ours[0].end == theirs[0].end == 0
        return are_complete and any(segment.has_writes for segment in ours)

    def _report_other_data(self) -> None:
        """Give notice of an expected replacement of the keys."""
        if keys := len(self._context.keyspace):
            self._notify(f"replaces all its keys ({keys}) with the other dataset of its new primary")

    def _notify(self, text: str, *tags: Tag) -> None:
        """Put a notice into the log and the history. It does not count as a loss."""
        self._context.log(Level.NOTICE, f"This node {text}.")
        self._context.record(Kind.ROLE, text, tags=tags)

    def _warn(self, loss: Loss) -> None:
        """Report a certain or a possible loss."""
        if loss.is_certain:
            self._publish(f"discards writes that its primary lacks: {describe(loss)}", Tag.DISCARDS)
        else:
            reason = "the amount is unknown, because one of them has restarted without its exact offset"
            self._publish(f"may discard writes that its primary lacks: {reason}", Tag.MAY_DISCARD)

    def _publish(self, text: str, tag: Tag) -> None:
        """Put a loss into the log and the history, and keep it for INFO and nodes.conf."""
        context = self._context
        self.last_report = LossRecord(context.bus_ms, tag, text)
        context.log(Level.WARNING, f"This node {text}.")
        context.record(Kind.ROLE, text, tags=(tag,))


def _last_write(segments: list[Segment]) -> tuple[str, int] | None:
    """Return the replication ID and the offset of an ancestry's last write, if those are known."""
    written = [segment for segment in segments if segment.has_writes]
    if not written or written[-1].tail:
        return None
    return written[-1].replid, written[-1].written


def describe(loss: Loss) -> str:
    """Say how much is lost, and what is unknown about that."""
    prefix = "at least " if loss.is_partial else ""
    commands = f"{prefix}{loss.writes} command{'' if loss.writes == 1 else 's'}"
    size = f"{prefix}{loss.size} bytes of the replication stream"
    if loss.writes and loss.size:
        return f"{commands} in {size}"
    if loss.size:
        return f"an unknown number of commands in {size}"
    return commands if loss.writes else "the amount is unknown"
