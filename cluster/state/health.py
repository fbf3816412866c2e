"""Whether a node that answers on the bus can also serve."""

from __future__ import annotations

from dataclasses import field
from enum import IntEnum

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
    """It cannot write its AOF, or its snapshots fail and that stops writes."""
    UNSAVED = 5
    """It cannot save nodes.conf, so it neither votes nor promises a term."""
    CUT_OFF = 6
    """It is a primary without a fault of its own, but cannot work with the others on the client ports."""

    @property
    def is_broken(self) -> bool:
        return self >= Health.STUCK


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
