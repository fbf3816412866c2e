"""How far a move of slots has come, as any terminal can read it from the cluster. No I/O.

Nodes know only their current migration, and not the plan of the tool that has started it. So that tool
subscribes to a Pub/Sub channel whose name is its progress, and to one on which others can cancel it. That
works with any server, stores nothing, and ends with the tool's connection.
"""

from __future__ import annotations

import re
from dataclasses import dataclass

from shoal.cli.console.wording import count, size
from shoal.cli.network.replies import Reply

_PREFIX = "__shoal__:plan:"
CANCEL_CHANNEL = "__shoal__:cancel-plans"
LIST_PLANS = ("PUBSUB", "CHANNELS", f"{_PREFIX}*")
"""A plan is listed by one node, which may be any."""

_match_channel = re.compile(_PREFIX.encode() + rb":".join([rb"(-?\d{1,19})"] * 6)).fullmatch


@dataclass(frozen=True, slots=True)
class Progress:
    """The bytes that have been copied, and estimates of the rest."""

    copied_bytes: int
    total_bytes: int
    seconds_left: int | None

    @property
    def share(self) -> float:
        """The part that is done, from 0 to 1."""
        return min(self.copied_bytes / self.total_bytes, 1) if self.total_bytes > 0 else 0

    def __str__(self) -> str:
        text = f"{size(self.copied_bytes)} of {size(self.total_bytes)} ({int(100 * self.share)}%)"
        if self.seconds_left is None:
            return text
        is_long = self.seconds_left >= 120
        left = f"{round(self.seconds_left / 60)} min" if is_long else f"{self.seconds_left} s"
        return f"{text}, about {left} left"


def extrapolate(copied_bytes: int, total_bytes: int, seconds: float) -> Progress:
    """Estimate the time left from the `seconds` that the copied bytes have taken."""
    total_bytes = max(total_bytes, copied_bytes)
    if copied_bytes <= 0 or seconds <= 0:
        return Progress(copied_bytes, total_bytes, None)
    return Progress(copied_bytes, total_bytes, round(seconds * (total_bytes - copied_bytes) / copied_bytes))


@dataclass(frozen=True, slots=True)
class RunningPlan:
    """The status of a reshard, a rebalance or a drain."""

    moved_slots: int
    total_slots: int
    progress: Progress
    rate_limit: int
    """In bytes per second, or 0."""

    def __str__(self) -> str:
        return f"{self.moved_slots} of {count(self.total_slots, 'slot')}, {self.progress}"

    @property
    def channel(self) -> str:
        progress = self.progress
        left = -1 if progress.seconds_left is None else progress.seconds_left
        sizes = progress.copied_bytes, progress.total_bytes
        return _PREFIX + ":".join(
            map(str, (self.moved_slots, self.total_slots, *sizes, left, self.rate_limit))
        )


def parse_plans(reply: Reply) -> list[RunningPlan]:
    """Read a node's reply to `LIST_PLANS`. An error or any other channel gives no plan."""
    plans = []
    for channel in reply if isinstance(reply, list) else ():
        if isinstance(channel, bytes) and (match := _match_channel(channel)):
            moved, slots, copied, total, left, rate = map(int, match.groups())
            plans.append(RunningPlan(moved, slots, Progress(copied, total, None if left < 0 else left), rate))
    return plans
