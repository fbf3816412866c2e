"""Keeps the dataset's ancestry (see `node/replication/ancestry.py`), in memory and in the data files.

The ancestry is a list of *segments*, one for each replication ID under which the dataset was written. The
newest one is the *tip*. A segment's *tail* is the number of its last writes whose offsets are unknown.
A segment's `end` is its last offset, and `written` the offset after its last write: a PING moves only `end`.
At a fork, one ID ends and the next begins. In durable mode, a segment also has the term and the sequence
number of its last writes, its marker.

Nothing here runs per write. Each tick compares the number of changes, and the backlog is read only on demand.

Snapshots have the ancestry as an auxiliary field. An AOF has no offsets, so it gets records, which travel
like the values of provenance.py: the ancestry before the first write under a new ID, and the last segment now
and then, at a clean stop, and when a shard has become empty. After a crash, the writes that follow the last
record are counted.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping, Sequence

from shoal.cluster.state.positions import StreamPosition
from shoal.node.replication.ancestry import (
    UNCOUNTED,
    LastWrites,
    Segment,
    format_last_writes,
    format_segments,
    is_behind,
    is_contained,
    parse_last_writes,
    parse_segments,
)
from shoal.node.replication.stream import NOT_WRITES, find_writes
from shoal.node.resp.parser import Arguments
from shoal.node.server.persistence.aof_state import AofState
from shoal.node.server.replication.auxiliary_fields import parse_position
from shoal.node.server.replication.provenance import as_commands
from shoal.node.server.state.context import ServerContext
from shoal.node.server.writes.replication_stream import ReplicationStream

ANCESTRY = b"shoal-ancestry"
POSITION = b"shoal-position"
LAST_WRITES = b"shoal-last-writes"

MAX_ANCESTORS = 32
MAX_LAST_WRITES = 512
RECORD_EVERY_BYTES = 4096
RECORD_EVERY_MS = 5000
MAX_ROUTINE_SCAN_BYTES = 32 * 1024
MAX_SCAN_BYTES = 1 << 20
"""Parsing more of the backlog would stall the node."""


def _parse_offer(offer: bytes) -> tuple[list[Segment], LastWrites]:
    """The reverse of `Positions.offer`."""
    ancestry, _, last_writes = offer.partition(b"/")
    return parse_segments(ancestry), parse_last_writes(last_writes)


class LoadedAncestry:
    """The ancestry in the files that are being loaded."""

    def __init__(self) -> None:
        self.load({})

    def load(self, auxiliary: Mapping[bytes, bytes]) -> None:
        """Take the fields of a snapshot. One of another server or release may have only its position."""
        self._segments = parse_segments(auxiliary.get(ANCESTRY, b""))
        if not self._segments and (position := parse_position(auxiliary)):
            replid, offset, _ = position
            self._segments = [Segment(replid, offset, written=offset)]
        self.last_writes = parse_last_writes(auxiliary.get(LAST_WRITES, b""))
        self.reset_tail()

    def reset_tail(self) -> None:
        """The commands so far are part of the last record, as those of an AOF's base are."""
        self._tail = 0
        self._tail_before_multi: int | None = None
        """The value of `_tail` at the start of an unfinished transaction."""

    def read(self, commands: Sequence[tuple[Arguments, int]]) -> None:
        """Take the records among commands of the AOF, and count the writes after the last one."""
        for argv, _ in commands:
            name = argv[0]
            if name not in NOT_WRITES:
                self._tail += 1
            elif name == b"MULTI":
                self._tail_before_multi = self._tail
            elif name == b"EXEC":
                self._tail_before_multi = None
            elif name == b"REPLCONF":
                self._read_record(argv[-1])

    def _read_record(self, argument: bytes) -> None:
        """Take a record with the whole ancestry, or with its last segment. Other arguments are ignored."""
        name, _, value = argument.partition(b"=")
        if name == ANCESTRY:
            self._segments = parse_segments(value)
            self.reset_tail()
        elif name == POSITION:
            self._segments[-1:] = parse_segments(value)
            self.reset_tail()

    @property
    def segments(self) -> list[Segment]:
        """The loaded ancestry, with the writes after the last record as its tail.

        An incomplete transaction does not count, because the loader drops it.
        """
        if not self._segments or self._segments[-1].tail == UNCOUNTED:
            return list(self._segments)
        *earlier, last = self._segments
        tail = self._tail if self._tail_before_multi is None else self._tail_before_multi
        return [*earlier, last._replace(tail=last.tail + tail)]


class Positions:
    """Follows the dataset from one replication ID to the next, and knows the offset of its last write."""

    def __init__(self, context: ServerContext, stream: ReplicationStream, aof: AofState) -> None:
        self._context = context
        self._stream = stream
        self._history = stream.history
        self._aof = aof
        self.loaded = LoadedAncestry()
        self.in_snapshot: list[Segment] = []
        """The ancestry of the RDB file, as far as it is known. Each save updates it."""
        self._recorded_ms = 0
        self._is_behind: dict[str, bool] = {}
        """The results of `compare_with`, by node ID."""
        self.begin([])
        # The first is called before this node takes a new ID of its own, the second for each snapshot.
        stream.before_branch = self._branch
        stream.history.ancestry_fields = self.fields

    # --- a new dataset -----------------------------------------------------------------------------

    def begin(self, segments: Sequence[Segment], last_writes: LastWrites | None = None) -> None:
        """Start from a dataset with this ancestry. The history must have its new position."""
        history = self._history
        self._ancestors = list(segments)
        continues = bool(segments) and segments[-1].replid == history.replid
        self._tip = self._ancestors.pop() if continues else Segment(history.replid, history.offset)
        """The segment that is being written. Only `current` has its end and its marker."""
        self._next: tuple[str, int] | None = None
        """On a replica that has yet to reach its new primary's fork: that node's ID, and the fork."""
        self._last_writes = last_writes or LastWrites()
        """The offsets of the last writes of an ancestor, for snapshots."""
        self._changes = self._context.keyspace.changes
        """`Keyspace.changes` at the last sample."""
        self._sampled_offset = history.offset
        self._last_batch: tuple[int, int] | None = None
        """The offset before the latest writes, and `written` before them, until `written` is exact."""
        self._boundaries = deque([history.offset], maxlen=4)
        """Recent offsets at which a command begins, so that the backlog can be parsed from there."""
        self._in_backlog = {history.replid}
        """The IDs whose offsets are those of the backlog."""
        self._recorded = self._tip
        """The tip as the AOF last recorded it. `_recorded_changes` is `_changes` at that time."""
        self._recorded_changes = self._changes
        self._aof.before_next_write = b""

    def files_loaded(self) -> None:
        """At startup: continue the ancestry of the data files."""
        segments = self.loaded.segments
        if segments:
            segments[-1] = segments[-1]._replace(marker=self._marker)
        self.begin(segments, self.loaded.last_writes)
        if not self._context.config.appendonly:
            self.in_snapshot = segments
        self._announce_tip()

    def copied(self, auxiliary: Mapping[bytes, bytes]) -> None:
        """Take the ancestry of the primary's snapshot, which has replaced the dataset."""
        self.loaded.load(auxiliary)
        self.begin(self.loaded.segments, self.loaded.last_writes)
        self._context.has_served = True

    # --- a new replication ID ----------------------------------------------------------------------

    def resumed(self, replid: str, fork: int | None) -> None:
        """Handle a partial resync under `replid`. Up to `fork`, the stream still is that of our old ID.

        Other servers do not report the fork. The ancestry then starts again: if it ended
        the old ID at our own offset, the writes from there to the real fork would seem to be missing here.
        """
        self._sample()
        self._context.has_served = True
        if replid == self._history.replid:
            return
        self._in_backlog.add(replid)
        if fork is None:
            self._ancestors.clear()
            self._next = None
            self._tip = Segment(replid, self._history.offset, self._tip.written)
            self._announce_tip()
        else:
            self._next = replid, fork
            self._sample()

    def return_to_fork(self) -> None:
        """Drop the newest replication ID, and its empty segment. No key may have changed under it."""
        history = self._history
        *segments, tip = self.segments()
        if not segments or segments[-1].replid != history.second_replid:
            # We have yet to reach the fork, or another server has reported none (see `resumed`).
            segments.append(tip._replace(replid=history.second_replid))
        history.unshift()
        self._aof.synced_offset = min(self._aof.synced_offset, history.offset)
        self.begin(segments, self._last_writes)
        self._announce_tip()

    def _branch(self, replid: str, keeps_backlog: bool) -> None:
        """End the current segment, because this node goes on under an ID of its own.

        `keeps_backlog` says whether the backlog survives, so that the writes of earlier IDs can still be
        read.
        """
        self._close(self.current(), replid)
        self._last_writes = self._list_last_writes(self._ancestors[-1]) or self._last_writes
        if not keeps_backlog:
            self._in_backlog.clear()
        self._in_backlog.add(replid)
        self._boundaries.clear()

    def _close(self, ended: Segment, replid: str) -> None:
        """Add `ended` to the ancestors, and begin a new tip under `replid`."""
        self._ancestors = [*self._ancestors, ended][-MAX_ANCESTORS:]
        self._tip = Segment(replid, ended.end)
        self._next = None
        self._last_batch = None
        self._announce_tip()

    def _list_last_writes(self, segment: Segment) -> LastWrites | None:
        """List the end offsets of a segment's last writes. None if they cannot be read from the backlog.

        It starts at the oldest known command boundary from which the scan is short.
        """
        for since in self._boundaries:
            ends = self.list_writes(segment.replid, since, segment.end, max_bytes=MAX_ROUTINE_SCAN_BYTES)
            if ends is not None:
                since, *latest = [since, *ends][-MAX_LAST_WRITES:]
                return LastWrites(segment.replid, since, tuple(latest))
        return None

    # --- the current position ----------------------------------------------------------------------

    def cluster_changed(self) -> None:
        """Note at once that this primary serves. It may be deposed before the next tick."""
        if not self._context.has_served and self._is_serving:
            self._sample()

    def _sample(self) -> None:
        """Advance the tip's `written` if keys have changed since the last call, and pass a pending fork."""
        context = self._context
        if context.gates.is_script_suspended or context.gates.loading:
            return  # those changes are not in the stream
        offset = self._history.offset
        context.has_served = context.has_served or self._is_serving
        if context.keyspace.changes != self._changes and context.has_served:
            if self._history.backlog is None:
                # Without a backlog, writes do not advance the offset, so their number is unknown.
                self._tip = self._tip._replace(tail=UNCOUNTED)
            elif offset > self._sampled_offset:
                self._last_batch = self._sampled_offset, self._tip.written
                self._tip = self._tip._replace(written=offset)
        self._changes = context.keyspace.changes
        self._sampled_offset = offset
        if not self._boundaries or offset >= self._boundaries[-1] + RECORD_EVERY_BYTES:
            self._boundaries.append(offset)
        if self._next is not None and offset >= self._next[1]:
            self._pass_fork(*self._next)

    def _pass_fork(self, replid: str, fork: int) -> None:
        """Split what this replica has received between the old ID and the new."""
        self._find_last_write()
        written = self._tip.written
        self._close(self._tip._replace(end=fork, written=min(written, fork), marker=self._marker), replid)
        self._tip = Segment(replid, self._history.offset, written if written > fork else 0)
        self._announce_tip()

    @property
    def _is_serving(self) -> bool:
        """Whether this is a primary of a working cluster, whose changes may thus be clients' writes.

        It is not if it only keeps the keys of a shard that has lost its last slot.
        """
        cluster = self._context.cluster
        if cluster is None:
            return False
        return cluster.view.state_ok and cluster.view.myself.is_primary and not cluster.view.keeps_lost_keys

    @property
    def _marker(self) -> tuple[int, ...]:
        marker = self._stream.marker
        return () if marker is None else (marker.term.number, marker.sequence)

    def _find_last_write(self) -> None:
        """Make `written` exact. The sample may include a PING or a message that followed the last write."""
        if self._last_batch is None:
            return
        start, before = self._last_batch
        self._last_batch = None
        ends = self.list_writes(self._tip.replid, start, self._tip.written, max_bytes=MAX_ROUTINE_SCAN_BYTES)
        if ends is not None:
            self._tip = self._tip._replace(written=ends[-1] if ends else before)

    def current(self) -> Segment:
        """Return the dataset's newest segment."""
        self._sample()
        self._find_last_write()
        return self._tip._replace(end=self._history.offset, marker=self._marker)

    def segments(self) -> list[Segment]:
        """Return the dataset's ancestry, the oldest segment first."""
        current = self.current()
        return [*self._ancestors, current]

    def position(self) -> StreamPosition:
        """Return the position that another copy must reach to have all of this one."""
        history = self._history
        if self._stream.is_origin and history.is_idle_since_fork():  # no other copy may know our new ID
            return StreamPosition(history.second_replid, history.second_offset - 1)
        tip = self._tip if self._next is None else self.current()
        return StreamPosition(tip.replid, self._stream.offset_of_last_change)

    def list_writes(
        self, replid: str, start: int, end: int, max_bytes: int = MAX_SCAN_BYTES
    ) -> list[int] | None:
        """Return the end offsets of the writes between two offsets of `replid`.

        A command must end at `start`. Returns None if the backlog lacks the range, or it exceeds `max_bytes`.
        """
        backlog = self._history.backlog
        if backlog is None or replid not in self._in_backlog or not backlog.holds(start + 1):
            return None
        if not 0 <= end - start <= max_bytes:
            return None
        return find_writes(backlog.read_from(start + 1, end - start), start)

    # --- a restarted primary and its replicas (see `shoal.cluster.failover.empty_restart`) ---------

    def offer(self) -> bytes:
        """Return the ancestry and the latest writes, which a replica shows before PSYNC."""
        segments = self.segments()
        last_writes = self._list_last_writes(segments[-1]) or LastWrites()
        return format_segments(segments) + b"/" + format_last_writes(last_writes)

    def compare_with(self, replica_id: str, offer: bytes, replid: str, offset: int) -> None:
        """Note whether a replica's `offer` is ahead of our dataset. Without one, its position decides.

        A primary that may have restarted with less data asks this, because it must not overwrite a newer
        copy.
        """
        theirs, last_writes = _parse_offer(offer)
        theirs = theirs or [Segment(replid, offset, written=offset)]
        self._is_behind[replica_id] = is_behind(self.segments(), theirs, last_writes)

    def is_superseded_by(self, offer: bytes) -> bool:
        """Whether a replica's `offer` has all our writes, and later ones."""
        ours = self.segments()
        theirs, last_writes = _parse_offer(offer)
        return is_contained(ours, theirs, last_writes) and is_behind(ours, theirs, last_writes)

    def has_compared(self, replica_id: str) -> bool:
        return replica_id in self._is_behind

    def is_behind(self, replica_id: str, offset: int) -> bool:
        """Whether a replica is ahead of our dataset. If it has sent no PSYNC, its offset decides."""
        if replica_id in self._is_behind:
            return self._is_behind[replica_id]
        ends = [segment.end for segment in self.segments() if segment.has_writes]
        return not ends or offset > ends[-1]

    # --- the data files ----------------------------------------------------------------------------

    @property
    def _is_replicated(self) -> bool:
        """Whether another copy may exist. The files of a lone server get no ancestry."""
        return bool(self._ancestors or self._history.offset) or self._history.backlog is not None

    def fields(self) -> dict[bytes, bytes]:
        """Return the auxiliary fields for a snapshot that is taken now."""
        if not self._is_replicated:
            return {}
        segments = self.segments()
        if self._stream.unused_fork is not None:  # the snapshot has that position
            segments.pop()
        fields = {ANCESTRY: format_segments(segments)}
        if self._last_writes.replid:
            fields[LAST_WRITES] = format_last_writes(self._last_writes)
        return fields

    def _announce_tip(self) -> None:
        """Put the ancestry into the AOF with the next write. Until then, a full disk must not matter."""
        if self._is_replicated:
            record = {ANCESTRY: format_segments([*self._ancestors, self._tip])}
            self._aof.before_next_write = as_commands(record)
            self._recorded = self._tip

    def tick(self) -> None:
        """Sample the position, and record it in the AOF if enough has been written."""
        self._sample()
        if self._changes == self._recorded_changes or self._tip.written == self._recorded.written:
            return
        has_grown = self._history.offset >= self._recorded.end + RECORD_EVERY_BYTES
        is_due = self._context.keyspace.steady_ms >= self._recorded_ms + RECORD_EVERY_MS
        # After a crash, an emptied primary must tell whether a replica's keys are newer than their deletion.
        is_emptied = self._context.cluster is not None and not len(self._context.keyspace)
        if has_grown or is_due or is_emptied:
            self.record()

    def record(self) -> None:
        """Append the position to the AOF, unless nothing has changed since the last record."""
        aof = self._aof
        gates = self._context.gates
        if not (aof.is_recording and self._is_replicated) or aof.error is not None:
            return
        if gates.is_script_suspended or gates.loading:
            return
        current = self.current()
        # The AOF still lacks the ancestry with the new tip. A lone segment would replace the previous one.
        if aof.before_next_write:
            aof.before_next_write = b""
            aof.pending.append(as_commands({ANCESTRY: format_segments(self.segments())}))
        elif self._changes != self._recorded_changes or current.end != self._recorded.end:
            aof.pending.append(as_commands({POSITION: format_segments([current])}))
        self._recorded = current
        self._recorded_changes = self._changes
        self._recorded_ms = self._context.keyspace.steady_ms
