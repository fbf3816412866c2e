"""The replica's side of the PSYNC protocol: turns bytes from the primary into events.

PING, AUTH and the REPLCONFs are pipelined. PSYNC follows the last reply, because a primary refuses it while
output is pending. The primary then starts a partial resync or a full sync.

A primary ignores a `REPLCONF capa` that it does not know. So Shoal's own additions to the handshake travel as
capabilities, some with a value after a prefix.

Source: Redis's replication documentation, and PSYNC as implemented in Redis 7.0.
"""

from __future__ import annotations

from enum import Enum
from typing import TypeAlias

from shoal.node.replication.snapshot_framing import MalformedTransferError, SnapshotFraming
from shoal.node.resp.writer import encode_command
from shoal.support.error_texts import KnownError
from shoal.support.lazy_dataclasses import dataclass

MAX_LINE_BYTES = 64 * 1024
READS_FORK = b"fork-offset"
"""The capability that marks a Shoal. A new ID in +CONTINUE may be followed by the old one's last offset."""
READS_FORMATS = (b"capa", b"rdb12", b"capa", b"padded", b"capa", b"rdb14")
"""A primary of 0.7 needs these to send the formats of Redis 8 and 8.8, and either form of listpacks."""
EXPECTS_PRIMARY = b"primary-id="
"""The prefix of a capability that names the cluster node which the replica means to follow."""
EXPECTS_SHARD = b"shard-id="
"""The same for the ID of that node's shard, which is empty if the replica does not know it."""
HAS_DATABASES = b"databases="
"""The same for the replica's `cluster-databases`, if that is not 1."""
HAS_WHOLE_DATABASES = b"whole-databases"
"""The capability of a replica with `cluster-whole-databases yes`: a database above 0 is on one shard."""
READS_OWN_DATA = b"own-data"
"""A primary of 0.7 syncs the search indexes of whole databases only to a replica that announces this."""
HAS_ANCESTRY = b"ancestry="
"""Precedes the replica's ancestry, which a primary that has restarted empty compares with its files."""
HAS_FALLBACK = b"fallback="
"""Precedes `replid:offset`, a second request for the case that the primary does not know that of PSYNC."""
FROM_FALLBACK = b"fallback"
"""The last word of +CONTINUE if the stream continues from there."""
HAS_STAMP = b"stamp="
"""The prefix of a capability with the stamp of the replica's data: the epoch and time of its last writes."""
TRIES_LOGIN = b"trial-login"
"""A capability that is refused unless the client may send PSYNC."""
PROMISED_TERM = b"durable-term="
"""The prefix of a capability that names the only term in which the replica may follow."""


class LinkState(Enum):
    """The values are the states that ROLE reports."""

    CONNECT = "connect"
    CONNECTING = "connecting"
    HANDSHAKE = "handshake"
    SYNC = "sync"
    CONNECTED = "connected"


@dataclass(frozen=True, slots=True)
class Introduction:
    """The data that a replica sends in the handshake."""

    listening_port: int
    replid: str
    next_offset: int
    """The first offset that the replica lacks."""
    announced_ip: str = ""
    login: tuple[tuple[bytes, ...], ...] = ()
    """The commands that authenticate the replica."""
    is_failover: bool = False
    """Set when a former primary asks its replica to take over."""
    version: str = ""
    """The Valkey version whose format the replica reads. With it, a primary may propagate SETSLOT."""
    node_id: str = ""
    primary_id: str = ""
    shard_id: str = ""
    """In a cluster, the IDs of the replica, of its primary and of that node's shard."""
    cluster_databases: int = 1
    has_whole_databases: bool = False
    term: str = ""
    """In durable mode, the only term in which the replica may follow."""
    ancestry: bytes = b""
    """The encoded ancestry of the replica's data: its replication IDs so far (see ancestry.py)."""
    stamp: bytes = b""
    """The last stamp of that data (see timeline.py)."""
    fallback: tuple[str, int] | None = None
    """An earlier `replid` and `next_offset`, if only PINGs have followed them."""


@dataclass(frozen=True, slots=True)
class SendBytes:
    """Write this to the primary."""

    data: bytes


@dataclass(frozen=True, slots=True)
class SnapshotBegins:
    """A full sync starts, with a snapshot taken at this position."""

    replid: str
    offset: int


@dataclass(frozen=True, slots=True)
class SnapshotPart:
    """The next bytes of the snapshot."""

    data: bytes


@dataclass(frozen=True, slots=True)
class SnapshotEnds:
    """The snapshot is complete. After an end mark, the primary waits for an ACK."""

    uses_mark: bool


@dataclass(frozen=True, slots=True)
class Continues:
    """A partial resync starts, under `replid` if the primary sent one."""

    replid: str | None
    fork: int | None = None
    """The last offset of the ID that we asked for, if the primary has another by now and says so."""
    is_from_fallback: bool = False


@dataclass(frozen=True, slots=True)
class StreamPart:
    """The next bytes of the replication stream."""

    data: bytes


@dataclass(frozen=True, slots=True)
class Failed:
    """The link must be closed."""

    reason: str
    refused_sync: bool = False
    """Whether the primary rejected PSYNC."""


LinkEvent: TypeAlias = (
    SendBytes | SnapshotBegins | SnapshotPart | SnapshotEnds | Continues | StreamPart | Failed
)


class PsyncClient:
    """The protocol state of one connection."""

    def __init__(self, introduction: Introduction) -> None:
        self.state = LinkState.HANDSHAKE
        self._introduction = introduction
        self._buffer = b""
        """The start of an incomplete line."""
        self._expected = _handshake_commands(introduction)
        """The commands that still await a reply."""
        self._framing: SnapshotFraming | None = None
        """Set while a snapshot is arriving."""

    def open(self) -> bytes:
        """Return the bytes to send once connected."""
        return b"".join(encode_command(argv) for argv in self._expected)

    def feed(self, data: bytes) -> list[LinkEvent]:
        """Return the events that `data` completes. Do not call again after `Failed`."""
        events: list[LinkEvent] = []
        while data:
            if self.state is LinkState.CONNECTED:
                events.append(StreamPart(data))
                break
            if self._framing is not None:
                data = self._feed_snapshot(self._framing, data, events)
                continue
            line, found, rest = (self._buffer + data).partition(b"\n")
            if not found:
                self._buffer = line
                if len(line) > MAX_LINE_BYTES:
                    events.append(Failed("the primary's answer is endless"))
                break
            self._buffer = b""
            data = rest
            self._handle_line(line.rstrip(b"\r"), events)
            if events and isinstance(events[-1], Failed):
                break
        return events

    def _feed_snapshot(self, framing: SnapshotFraming, data: bytes, events: list[LinkEvent]) -> bytes:
        """Append the events for the next bytes of the snapshot. Returns the input that follows its end."""
        part = framing.feed(data)
        if part:
            events.append(SnapshotPart(part))
        if not framing.finished:
            return b""
        events.append(SnapshotEnds(framing.uses_mark))
        self._framing = None
        self.state = LinkState.CONNECTED
        return framing.surplus

    def _handle_line(self, line: bytes, events: list[LinkEvent]) -> None:
        """Handle a reply in the handshake, the reply to PSYNC, or the header of the snapshot."""
        if not line:
            return  # a keep-alive while the primary prepares the snapshot
        if self._expected:
            self._handle_reply(self._expected.pop(0), line, events)
        elif self.state is LinkState.HANDSHAKE:
            self._handle_psync_reply(line, events)
        else:
            try:
                self._framing = SnapshotFraming(line)
            except MalformedTransferError as error:
                events.append(Failed(f"the snapshot does not begin: {error}"))

    def _handle_reply(self, argv: tuple[bytes, ...], line: bytes, events: list[LinkEvent]) -> None:
        """Handle the reply to the handshake command `argv`. After the last one, send PSYNC."""
        if line.startswith(b"-") and not _is_harmless_error(argv, line):
            is_auth = argv[0] == b"AUTH"
            refusal = "Unable to AUTH to MASTER" if is_auth else f"{argv[0].decode()} was refused"
            events.append(Failed(f"{refusal}: {_printable(line)}"))
        elif not self._expected:
            introduction = self._introduction
            request = (b"FAILOVER",) if introduction.is_failover else ()
            psync = (b"PSYNC", introduction.replid.encode(), b"%d" % introduction.next_offset, *request)
            events.append(SendBytes(encode_command(psync)))

    def _handle_psync_reply(self, line: bytes, events: list[LinkEvent]) -> None:
        """Handle `+FULLRESYNC replid offset` or `+CONTINUE [replid [fork [fallback]]]`, or else a refusal."""
        fields = line.split()
        if fields[0] == b"+FULLRESYNC" and len(fields) == 3 and len(fields[1]) == 40 and fields[2].isdigit():
            self.state = LinkState.SYNC
            events.append(SnapshotBegins(fields[1].decode("latin-1"), int(fields[2])))
        elif fields[0] == b"+CONTINUE":
            self.state = LinkState.CONNECTED
            replid = fields[1].decode("latin-1") if len(fields) > 1 else None
            fork = int(fields[2]) if len(fields) > 2 and fields[2].isdigit() and len(fields[2]) < 20 else None
            is_from_fallback = fields[3:] == [FROM_FALLBACK] and self._introduction.fallback is not None
            events.append(Continues(replid, fork, is_from_fallback))
        else:
            events.append(Failed(f"PSYNC was refused: {_printable(line)}", refused_sync=True))


def _handshake_commands(introduction: Introduction) -> list[tuple[bytes, ...]]:
    """Return the commands that precede PSYNC: PING, the login, and REPLCONFs that describe this replica."""
    commands: list[tuple[bytes, ...]] = [(b"PING",), *introduction.login]
    commands.append((b"REPLCONF", b"listening-port", b"%d" % introduction.listening_port))
    if introduction.announced_ip:
        commands.append((b"REPLCONF", b"ip-address", introduction.announced_ip.encode()))
    commands.append((b"REPLCONF", b"capa", b"eof", b"capa", b"psync2", *READS_FORMATS, b"capa", READS_FORK))
    if introduction.version:
        commands.append((b"REPLCONF", b"version", introduction.version.encode()))
    if introduction.primary_id:
        expected = EXPECTS_PRIMARY + introduction.primary_id.encode()
        node_id = introduction.node_id.encode()
        shard = EXPECTS_SHARD + introduction.shard_id.encode()
        commands.append((b"REPLCONF", b"capa", expected, b"capa", shard, b"set-cluster-node-id", node_id))
        if introduction.cluster_databases > 1:
            commands[-1] += (b"capa", HAS_DATABASES + b"%d" % introduction.cluster_databases)
            commands[-1] += (b"capa", READS_OWN_DATA)
        if introduction.has_whole_databases:
            commands[-1] += (b"capa", HAS_WHOLE_DATABASES)
        if introduction.stamp:
            commands[-1] += (b"capa", HAS_STAMP + introduction.stamp)
        if introduction.fallback is not None:
            replid, offset = introduction.fallback
            commands[-1] += (b"capa", HAS_FALLBACK + b"%b:%d" % (replid.encode(), offset))
    if introduction.ancestry:
        commands.append((b"REPLCONF", b"capa", HAS_ANCESTRY + introduction.ancestry))
    if introduction.term:
        commands.append((b"REPLCONF", b"capa", PROMISED_TERM + introduction.term.encode()))
    return commands


def _is_harmless_error(argv: tuple[bytes, ...], line: bytes) -> bool:
    """Whether the handshake can go on after this error reply to `argv`.

    An old primary may not know a REPLCONF option, and PING may fail before AUTH.
    """
    if argv[0] == b"REPLCONF":
        return not line.startswith((b"-NOAUTH", b"-NOPERM"))
    needs_login = line.startswith((b"-NOAUTH", b"-NOPERM")) or KnownError.OLD_NOAUTH.matches(line)
    return argv[0] == b"PING" and needs_login


def _printable(line: bytes) -> str:
    return line[:200].decode("utf-8", "replace")
