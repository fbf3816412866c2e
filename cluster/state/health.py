"""Whether a node that answers on the bus can also serve."""

from __future__ import annotations

from dataclasses import field
from enum import IntEnum
from typing import NamedTuple

from shoal.cluster.state.markers import Members, parse_members, parse_number
from shoal.support.lazy_dataclasses import dataclass

MODULE_ID = int.from_bytes(b"ShoalSnt")
"""Health reports travel as MODULE messages, which other servers ignore."""


class Health(IntEnum):
    """A node's own judgment of whether it can serve.

    If several apply, a node has the last one up to UNSAVED. The values travel in its reports.
    """

    OK = 0
    DELAYED = 1
    """It is loading, paused, shutting down or in a long script. That is expected to end."""
    IN_SCRIPT = 2
    """A long script has written, and may still end. A failover would make the node exit."""
    STUCK = 3
    """A script has run for longer than a command may."""
    DISK_ERROR = 4
    """The node's disk hangs, it cannot write its AOF, or its snapshots fail and that stops writes."""
    UNSAVED = 5
    """It cannot save nodes.conf, so it neither votes nor promises a term."""
    CUT_OFF = 6
    """It is a primary without a fault of its own, but cannot work with the others on the client ports."""

    @property
    def is_broken(self) -> bool:
        return self >= Health.STUCK

    @property
    def is_disk_fault(self) -> bool:
        return self in (Health.DISK_ERROR, Health.UNSAVED)


class MessageKind(IntEnum):
    REPORT = 0
    QUESTION = 1
    """A client wants the primary in the payload replaced. The receiver sends its report."""
    HAND_OVER = 2
    """To the primary: let the replica in the payload take over."""
    TAKE_OVER = 3
    """To a replica: replace the primary in the payload without catching up, if that loses no write."""
    CLAIMS = 6
    """Each line has a primary, its config epoch and its slots (see voters/absent_owners.py)."""
    UNANNOUNCED_CLAIM = 7
    """One such line, of the receiver's own failed primary (see slot_owners/unannounced_claims.py)."""
    SYNC_REFUSED = 8
    """To the primary: it has just refused the sender's login or PSYNC, and would refuse a retry too."""


class HealthReport(NamedTuple):
    """What a node says about itself. Its role and its offset are in the packet's header."""

    priority: int
    """In a single shard: its `replica-priority`."""
    is_announced: bool
    """The sender's `replica-announced`, for the replies of SENTINEL."""
    has_link: bool
    """Whether it is a replica that has synced with its primary and still gets its stream."""
    may_lead: bool
    """False if it lacks its shard's data, the shared state, or the directive of a durable shard."""
    is_complete: bool
    """In durable mode: whether it still has every write that it has confirmed.

    Otherwise: whether it has synced since its start, so that its offset is exact.
    """
    link_down_ms: int
    """How long this replica has been without its link."""
    sentinel_port: int
    health: Health
    members: tuple[Members, ...]
    """The nodes that count for its durable shard's quorums. Empty without durable mode."""

    def encode(self) -> bytes:
        numbers = map(int, self[:-1])
        return " ".join([*map(str, numbers), "/".join(map(str, self.members)) or "-"]).encode()

    @classmethod
    def decode(cls, payload: bytes) -> HealthReport:
        """Parse a report, ignoring fields that later versions may add. Raises ValueError."""
        *numbers, members = payload.decode("ascii").split()[: len(cls._fields)]
        priority, is_announced, has_link, may_lead, is_complete, down_ms, port, health = map(
            parse_number, numbers
        )
        return cls(
            priority,
            bool(is_announced),
            bool(has_link),
            bool(may_lead),
            bool(is_complete),
            down_ms,
            port,
            Health(health),
            () if members == "-" else tuple(map(parse_members, members.split("/"))),
        )


class ReplicaLink(NamedTuple):
    """One replica's connection, as its primary sees it at one moment."""

    connection: int
    """Changes when the replica reconnects."""
    position: int
    """Changes with any progress: the acknowledged offset, or the time at which a full sync last advanced."""
    is_online: bool
    """Whether the sync is complete."""
    is_caught_up: bool
    """Whether the replica has acknowledged the whole replication stream, and repeats that each second."""


@dataclass(slots=True)
class Progress:
    """What a primary remembers of one replica's progress (see health/replica_progress.py)."""

    link: ReplicaLink | None = None
    """The replica's connection in the last tick."""
    idle_ms: int = 0
    """The time since it last made progress."""
    has_timed_out: bool = False
    """Whether that has exceeded the limit."""
    lost_connections: int = 0
    """How many connections have ended since one last stayed online for a node timeout."""
    unstable_ms: int = 0
    """The time since the first of those ended."""
    online_ms: int = 0
    """How long the connection after the last of those has been online."""
    is_flapping: bool = False
    """Whether it has kept losing its connection for a node timeout."""


@dataclass(slots=True)
class ProgressTracker:
    """The progress of a primary's replicas. Empty on any other node."""

    replicas: dict[str, Progress] = field(default_factory=dict)
    stalled: frozenset[str] = frozenset()
    """The IDs of those that no longer count as copies."""
    blocked_writes_ms: int = 0
    """How long durable writes have been blocked for lack of replicas that confirm them."""
    observed_ms: int = 0
    """The time of the last update."""
