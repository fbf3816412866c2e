"""Whether a node that answers on the bus can also serve."""

from __future__ import annotations

from dataclasses import field
from enum import IntEnum
from typing import NamedTuple

from shoal.support.lazy_dataclasses import dataclass


class Health(IntEnum):
    """If several apply, a node has the last one up to UNSAVED. The values travel in its reports."""

    OK = 0
    DELAYED = 1
    """It is loading, paused, shutting down or in a long script. That is expected to end."""
    IN_SCRIPT = 2
    """A long script has written, and may still end. A failover would make the node exit."""
    STUCK = 3
    """A script has run for longer than a command may."""
    DISK_ERROR = 4
    """Its disk hangs, it cannot write its AOF, or its snapshots fail and that stops writes."""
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


@dataclass(slots=True)
class Service:
    """What decides about a handover and a rollout, beside the health. None of this is saved."""

    why_not_serving: str = ""
    is_unlinked: bool = False
    """See `HealthChanged`."""
    is_untried: bool = False
    """Whether this node was a replica, and has not had one in sync since."""
    announced_offset: int = 0
    """The greatest offset that our primary has announced since our link to it last came up."""
    is_new: bool = False
    """Whether this node has yet to be ready in its cluster (see readiness.py)."""


class ReplicaLink(NamedTuple):
    """One replica's connection, as its primary sees it at one moment."""

    connection: int
    """Changes when the replica reconnects."""
    position: int
    """Changes with any progress: the acknowledged offset, or the time at which a full sync last advanced."""
    is_online: bool
    """Whether the sync is complete."""
    is_caught_up: bool
    """Whether the replica has acknowledged the whole replication stream."""


@dataclass(slots=True)
class Progress:
    """What a primary remembers of one replica's progress (see failover/replica_progress.py)."""

    link: ReplicaLink | None = None
    """Its connection in the last tick."""
    idle_ms: int = 0
    """The time since it last made progress. `has_timed_out` says that this has exceeded the limit."""
    has_timed_out: bool = False
    lost_connections: int = 0
    """How many connections have ended since one last stayed online for a node timeout."""
    unstable_ms: int = 0
    """The time since the first of those ended."""
    online_ms: int = 0
    """How long the connection after the last of those has been online."""
    is_flapping: bool = False


@dataclass(slots=True)
class ProgressTracker:
    """The progress of a primary's replicas. Empty on any other node."""

    replicas: dict[str, Progress] = field(default_factory=dict)
    stalled: frozenset[str] = frozenset()
    """The IDs of those that no longer count as copies."""
    observed_ms: int = 0
    """The time of the last update."""


@dataclass(slots=True)
class Resignation:
    """A primary's attempts to hand over, from the moment that it stopped serving."""

    since_ms: int
    offset: int
    """The end of the writes that it has accepted."""
    next_attempt_ms: int = 0
    disk_tests: int = 0
    """How often it has saved nodes.conf to prepare the next attempt."""
    asked: set[str] = field(default_factory=set)
    logged: str = ""
    """The last reason for staying that is in the log."""
