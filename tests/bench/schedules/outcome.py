"""What clients have seen in one run of a schedule.

A *batch* sets a new key and deletes an old one, on one shard. It is named by its scheduled time in
milliseconds, so the same batch can be found in the runs of two servers.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from itertools import groupby

from tests.bench.schedules.schedule import seconds

FIRST_BATCH = -1
"""The one that fills the shard before the schedule begins."""


@dataclass
class ShardOutcome:
    """The fate of its batches."""

    written: set[int] = field(default_factory=set)
    """Their new key was acknowledged."""
    deleted: set[int] = field(default_factory=set)
    """The deletion of their old key was acknowledged."""
    failed: dict[int, int] = field(default_factory=dict)
    """No node has acknowledged them in time. Each stands for the milliseconds until the next batch."""
    new_keys: set[int] = field(default_factory=set)
    """Their new key exists in the end."""
    old_keys: set[int] = field(default_factory=set)
    """Their old key exists in the end."""
    served_by: dict[int, str] = field(default_factory=dict)
    """The node that has acknowledged each."""

    @property
    def kept(self) -> set[int]:
        return self.written & self.new_keys

    @property
    def lost(self) -> set[int]:
        return self.written - self.new_keys

    @property
    def revived(self) -> set[int]:
        return self.deleted & self.old_keys

    @property
    def down_ms(self) -> int:
        return sum(self.failed.values())

    @property
    def timeline(self) -> str:
        """Since when each node has served the shard, or it was down."""
        states = self.served_by | dict.fromkeys(self.failed, "down")
        spans = groupby(sorted(states), states.get)
        return " ".join(f"{state}@{seconds(next(batches))}" for state, batches in spans)


@dataclass(frozen=True)
class Census:
    """What the running nodes had at some time."""

    at_ms: int
    missing_nodes: tuple[str, ...]
    present: frozenset[tuple[str, int]]
    """The shard and batch of each new key on any running node."""


@dataclass
class Outcome:
    shards: dict[str, ShardOutcome]
    censuses: list[Census] = field(default_factory=list)
    """From each outage, from just after it, and from the end."""
    has_recovered: bool = False
    """Whether in the end all shards took writes, and all replicas were in sync."""
    notes: list[str] = field(default_factory=list)
    """What happened beyond the schedule, such as a node that exited by itself."""

    def __str__(self) -> str:
        shards = self.shards.values()
        lost = "/".join(str(len(shard.lost)) for shard in shards)
        revived = "/".join(str(len(shard.revived)) for shard in shards)
        down = "/".join(seconds(shard.down_ms) for shard in shards)
        return f"lost {lost}, revived {revived}, down {down} s"
