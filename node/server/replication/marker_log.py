"""Carries the markers of durable mode in the replication stream, the AOF and snapshots.

A *marker* is a term and a sequence number, which a primary appends after its writes. A replica that confirms
it has all those writes. It travels as the argument of REPLCONF GETACK, or as an auxiliary field. Other
servers ignore both.

After a restart, a node must know whether its files have all that it has confirmed. Either of two records
vouches for that: a *position* in nodes.conf, or the *boot note*, a file that is valid until the machine
restarts (`runtime/disk/boot_note.py`).
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from shoal.cluster.state.markers import Marker, Persistence, Term, parse_marker
from shoal.node.resp.writer import encode_command
from shoal.node.server.persistence.aof_state import AofState
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.stream_records import Record, RecordHandler
from shoal.node.server.writes.replication_stream import ReplicationStream

PREFIX = b"marker="
FIELD = b"shoal-marker"
_MEMORY = Persistence.MEMORY
"""Every turn needs it, and looking up a member of an enum is slow."""


def marker_command(text: Marker | int) -> bytes:
    """Encode a marker, or as a short form only its sequence number.

    `runtime/native/quick_writes.pyx` writes the short form too.
    """
    return encode_command((b"REPLCONF", b"GETACK", PREFIX + str(text).encode()))


def sequence_of(argv: Sequence[bytes]) -> int | None:
    """Return the sequence number in one of this node's own `marker_command`s, or None for another command."""
    is_marker = argv[0] == b"REPLCONF" and argv[-1].startswith(PREFIX)
    return int(argv[-1].removeprefix(PREFIX).partition(b"/")[0]) if is_marker else None


def confirms_a_marker(command: bytes) -> bool:
    """Whether an encoded command to the primary has the arguments of `MarkerLog.acknowledgment`."""
    return b"\r\nMARKER\r\n" in command


class MarkerLog:
    """Keeps `ReplicationStream.marker` in step with the dataset.

    The marker stays when the mode is turned off. Otherwise terms would start from 1 the next time, and an old
    snapshot or an absent replica would look more recent than the shard.
    """

    def __init__(self, context: ServerContext, stream: ReplicationStream, aof: AofState) -> None:
        self._context = context
        self._stream = stream
        self._aof = aof
        self.is_promise_saved = True
        """Whether nodes.conf has the promised term. Until then, no marker is confirmed."""
        self.may_have_saved_position = True
        """Whether nodes.conf may say that the data files have every marker that this node has confirmed."""
        self.has_wrong_note = False
        """Whether the boot note still vouches for an AOF that lacks a write. The runtime sets it."""
        self.has_stopped = False
        """Whether the node is about to exit, so that nodes.conf gets its last marker."""
        self.noted: Marker | None = None
        """The marker in the boot note, if that is still valid at startup. The runtime sets it."""
        handler = RecordHandler((PREFIX,), self.apply, self.fields, self.commands, self.load)
        context.records.register(Record.MARKER, handler)

    @property
    def promised(self) -> Term | None:
        """The only term in which this node may replicate. None without durable mode."""
        cluster = self._context.cluster
        return None if cluster is None or not cluster.is_durable else cluster.view.promised_term

    @property
    def persistence(self) -> Persistence:
        """How the confirmed markers reach the disk: in an fsynced AOF, at a shutdown, or not reliably."""
        aof = self._aof
        if self.has_stopped:
            return _MEMORY if self.promised is None else Persistence.SHUTDOWN
        if not aof.syncs_always or self._context.config.no_appendfsync_on_rewrite or self.promised is None:
            return _MEMORY
        return Persistence.AOF if aof.is_whole and aof.error is None else _MEMORY

    def report_persistence(self) -> Persistence:
        """Return `persistence` to the cluster state machine, and note that it may then save its position."""
        persistence = self.persistence
        self.may_have_saved_position |= persistence is not _MEMORY
        return persistence

    @property
    def may_confirm(self) -> bool:
        """Whether this node may confirm markers.

        It may not while nodes.conf or the boot note would vouch for files that may lack a new marker.
        See `shoal.cluster.durable.completeness`.
        """
        if self.has_wrong_note:
            return self.promised is None
        return (
            not self.may_have_saved_position or self.persistence is Persistence.AOF or self.promised is None
        )

    def send(self, marker: Marker) -> None:
        """On a primary, append a marker after all writes so far."""
        stream = self._stream
        # A new replica may have ignored earlier markers, without which it cannot read the short form.
        stream.forward(self._record(marker, in_full=stream.has_new_replica))
        stream.needs_marker = stream.has_new_replica = False

    def apply(self, argument: bytes) -> None:
        """Handle a marker from the primary or the AOF."""
        if marker := self._parse(argument.removeprefix(PREFIX), self._stream.marker):
            self._record(marker)

    def load(self, auxiliary: Mapping[bytes, bytes]) -> None:
        """Take the marker of a snapshot that has replaced the dataset."""
        self._stream.marker = self._parse(auxiliary.get(FIELD, b""), None)

    def fields(self) -> dict[bytes, bytes]:
        marker = self._stream.marker
        return {} if marker is None else {FIELD: str(marker).encode()}

    def commands(self) -> bytes:
        marker = self._stream.marker
        return b"" if marker is None else marker_command(marker)

    def acknowledgment(self, term: Term) -> tuple[bytes, ...]:
        """The arguments with which REPLCONF ACK confirms the last marker, if this replica may do that."""
        marker = self._stream.marker
        aof = self._aof
        if marker is None or not marker.term == term == self.promised or not self.is_promise_saved:
            return ()
        if not self.may_confirm:
            return ()
        if self._context.config.appendonly and aof.syncs_always and not aof.is_whole:
            return ()  # after a full sync, a power failure would bring back the old dataset
        return b"MARKER", b"%d" % marker.sequence

    def _record(self, marker: Marker, *, in_full: bool = False) -> bytes:
        """Make `marker` the current one, append it to the AOF, and return its command.

        The command has only the sequence number if nothing else has changed, unless `in_full` is set.
        """
        last = self._stream.marker
        self._stream.marker = marker
        is_short = not in_full and last is not None and last[1:] == marker[1:]
        command = marker_command(marker.sequence if is_short else marker)
        if self._aof.is_recording:
            self._aof.pending.append(command)
        return command

    def _parse(self, text: bytes, previous: Marker | None) -> Marker | None:
        """Parse a marker, whose short form continues `previous`. None if invalid or outside a cluster."""
        if not self._context.config.cluster_enabled:
            return None
        try:
            return parse_marker(text.decode("latin-1"), previous)
        except ValueError:
            return None
