"""What a server wants the runtime to do, in order; the law of the list is that of `shoal.cluster.effects`."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, TypeAlias

from shoal.cluster.effects import Effect
from shoal.cluster.view import Node
from shoal.node.persistence.restore_keys_payload import MovingKey

if TYPE_CHECKING:
    from shoal.node.server.session import Session


@dataclass(frozen=True, slots=True)
class SaveSnapshot:
    """Write a snapshot to disk: in the background, or while `waiting` is blocked until it is done."""

    waiting: Session | None


@dataclass(frozen=True, slots=True)
class AppendToAof:
    """Append what the turn changed to the append-only file, in one write. First in its list."""

    data: bytes


@dataclass(frozen=True, slots=True)
class FsyncAof:
    """Make what was appended durable before anything behind this is done."""


@dataclass(frozen=True, slots=True)
class RewriteAof:
    """Rewrite the append-only file from the data there is now; `waiting` is told once that has begun."""

    waiting: Session | None


@dataclass(frozen=True, slots=True)
class LoadSnapshot:
    """Put the snapshot on disk in the place of all data, as a restart would; `waiting` is told.

    With `save` it is written before. Without `flush` it is added to the data there are; `merge` says that it
    may replace some of them.
    """

    waiting: Session
    save: bool = False
    flush: bool = True
    merge: bool = False


@dataclass(frozen=True, slots=True)
class LoadAof:
    """Replace all data by those of the append-only file; `waiting` is told when that is done."""

    waiting: Session


@dataclass(frozen=True, slots=True)
class RestartAof:
    """All data were replaced by a primary's: what the append-only file holds is a past that is over."""


@dataclass(frozen=True, slots=True)
class ReplaceSnapshot:
    """Give up the snapshot that is being written. Where there are save points, write another at once.

    After FLUSHALL, so that what was deleted does not come back with a restart; it is soon done then.
    """


@dataclass(frozen=True, slots=True)
class SaveForReplicas:
    """Write the snapshot to disk that replicas wait for, if that can begin now."""


@dataclass(frozen=True, slots=True)
class GiveUpSnapshot:
    """Write no further at the snapshot that replicas waited for."""


@dataclass(frozen=True, slots=True)
class ReadSnapshot:
    """Read a part of a snapshot's file for a replica, without anybody waiting for the disk."""

    transfer_id: int
    session_id: int
    offset: int
    size: int


@dataclass(frozen=True, slots=True)
class CloseSnapshot:
    """No more of this snapshot's file is wanted."""

    transfer_id: int


@dataclass(frozen=True, slots=True)
class Shutdown:
    """End the process, after a snapshot if `save` (None: as configured). If that fails, `waiting` is told.

    It waits for replicas that lack something, up to `shutdown-timeout`, unless it is to end `now`.
    With `force` the process ends even if the snapshot cannot be written.
    """

    waiting: Session | None
    save: bool | None
    now: bool
    force: bool


@dataclass(frozen=True, slots=True)
class AbortShutdown:
    """Do not end after all, if the process is still waiting to; `waiting` is told."""

    waiting: Session


@dataclass(frozen=True, slots=True)
class CloseSession:
    """Hang up on a client at once, without sending what it is still owed."""

    session: Session


@dataclass(frozen=True, slots=True)
class RoleChanged:
    """The node is a replica now and was a primary, or the other way round."""


@dataclass(frozen=True, slots=True)
class OpenPrimaryLink:
    """Connect to the primary after a while. What becomes of it goes to whoever is `link_by_id` it."""

    link: int
    host: str
    port: int
    delay_ms: int


@dataclass(frozen=True, slots=True)
class SendToPrimary:
    """Write bytes to this connection, if it still stands."""

    link: int
    data: bytes


@dataclass(frozen=True, slots=True)
class ClosePrimaryLink:
    """Close this connection, or stop trying to make it. Nothing more is reported about it."""

    link: int


@dataclass(frozen=True, slots=True)
class MigrateKeys:
    """An effect: send these keys to another node, and call `finish` with what it said.

    The values are the dataset's own: nobody writes to them while they are `held`.
    """

    session: Session
    host: str
    port: int
    database: int
    timeout_ms: int
    keys: tuple[MovingKey, ...]
    along: tuple[MovingKey, ...] = ()
    """Keys nobody asked for that go as well if that costs nothing more, see `emptying`."""
    copy: bool = False
    replace: bool = False
    credentials: tuple[bytes, ...] = ()
    towards: Node | None = None
    """The node at this address, if the keys' slot is open towards it."""

    @property
    def names(self) -> list[bytes]:
        """Every key that is on its way, those that go along included."""
        return [moving.key for moving in (*self.keys, *self.along)]


ServerEffect: TypeAlias = (
    "Effect"
    " | AppendToAof | FsyncAof | RewriteAof | LoadAof | LoadSnapshot | RestartAof"
    " | SaveSnapshot | ReplaceSnapshot | SaveForReplicas | GiveUpSnapshot | ReadSnapshot | CloseSnapshot"
    " | Shutdown | AbortShutdown"
    " | CloseSession | RoleChanged | OpenPrimaryLink | SendToPrimary | ClosePrimaryLink | MigrateKeys"
)
