"""The in-memory state of failovers.

`Election` and `ManualFailover` are in state/context.py, because any change of role cancels them.
"""

from __future__ import annotations

from dataclasses import field
from random import Random

from shoal.cluster.settings import ClusterSettings, Dataset
from shoal.cluster.slot_owners.context import SlotContext
from shoal.cluster.state.context import Election, MissedImport
from shoal.cluster.state.node import Node
from shoal.cluster.state.shard_records import ShardRecord
from shoal.cluster.state.view import ClusterView
from shoal.support.lazy_dataclasses import dataclass


@dataclass(slots=True)
class FeignedFailure:
    """The state of a primary that has restarted empty, and answers no ping so that a replica takes over."""

    since_ms: int = 0
    """When the feigning began or, afterward, when it ended."""
    declared_on: frozenset[int] = frozenset()
    """The open links on which we have sent FAIL about ourselves."""
    newer: dict[str, tuple[int, int]] = field(default_factory=dict)
    """If our files are only old: for each replica that is ahead of them, its data's config epoch and time."""
    ask_at_ms: int = 0
    """When to ask the best of those to take over."""
    has_warned: bool = False
    """Whether the log has asked an operator to step in."""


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
    """The IDs of the replicas that it has tried. The next attempt prefers another."""
    logged: str = ""
    """The last reason for staying that is in the log."""


@dataclass(frozen=True, slots=True)
class ReplicaState:
    """The fields of the context and the view that a promotion resets, with their former values."""

    primary: Node
    election: Election
    missed_import: MissedImport
    primary_link_up: bool
    primary_last_seen_ms: int | None
    awaits_copy: bool
    may_have_diverged: bool
    record: ShardRecord | None
    migrating: dict[int, Node]
    importing: dict[int, Node]


class FailoverContext(SlotContext):
    """The context, extended with this package's state."""

    def __init__(self, view: ClusterView, settings: ClusterSettings, rng: Random, dataset: Dataset) -> None:
        super().__init__(view, settings, rng, dataset)
        self.feigned_failure = FeignedFailure()
        self.emptied_start_ms: int | None = None
        """When this primary restarted from files in which all keys are deleted, while it refuses PSYNC."""
        self.failed_before_start: frozenset[str] = frozenset()
        """The replicas that nodes.conf listed as failed at that time."""
        self.volatile_exits_ms: dict[str, int] = {}
        """By ID, when a volatile node of our shard last refused a connection."""
        self.resignation: Resignation | None = None
        self.before_win: ReplicaState | None = None
        """What to restore if our last win cannot be saved (see unsaved_win.py)."""
        self.why_not_serving = ""
        """The fault that would stop writes while this node is a primary, from the last `HealthChanged`."""
        self.has_no_linked_replica = False
        """Whether this primary is cut off, and no replica has a replication link to it."""
        self.awaits_first_replica = False
        """Whether this node was a replica, and has not had an in-sync replica of its own since."""
        self.has_won_early = False
        """Whether this node last replaced a primary that Redis would have let restart in its role."""
        self.announced_offset = 0
        """The greatest offset that our primary has announced since our link to it last came up."""
        self.primary_link_lost_offset = 0
        """Our offset when that link last broke."""
        self.may_take_over_early = True
        """Whether the server is ready for a fast failover, as of the last `ReplicationProgress`."""
        self.logged_obstacle = ""
        """Why this replica could not fail over, as it last logged at `logged_obstacle_ms`."""
        self.logged_obstacle_ms = 0
