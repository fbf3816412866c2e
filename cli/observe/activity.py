"""What the clients of a node did between two polls. No I/O."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from shoal.cli.network.replies import Reply
from shoal.cli.observe.fields import as_list, as_map, as_number, as_text

_STATISTICS = ("keyspace_hits", "keyspace_misses", "evicted_keys", "expired_keys")
_REPLICATION = frozenset({"replconf", "psync", "sync"})
_ADMINISTRATION = frozenset({"cluster", "memory", "migrate", "restore-asking", "restore-keys"})
"""Tools send thousands of these to measure or move slots."""
_SLOT_MAPS = frozenset({"cluster|slots", "cluster|shards"})
_COMMAND_COUNTS = re.compile(r"calls=([0-9]{1,20}),usec=([0-9]{1,20})")


@dataclass(slots=True)
class Counts:
    """Commands have the names of INFO commandstats, such as `cluster|nodes`. Errors go by their codes."""

    calls: Counter[str] = field(default_factory=Counter)
    microseconds: Counter[str] = field(default_factory=Counter)
    errors: Counter[str] = field(default_factory=Counter)
    statistics: Counter[str] = field(default_factory=Counter)
    durations: Counter[tuple[str, int]] | None = None
    """Calls by command and upper bound in microseconds. None if the node does not tell."""


@dataclass(frozen=True, slots=True)
class Activity:
    seconds: float
    counts: Counts

    def rate(self, statistic: str) -> float:
        return self.counts.statistics[statistic] / self.seconds

    @property
    def command_rate(self) -> float:
        """The commands per second that applications may have sent."""
        return sum(calls for name, calls in self.counts.calls.items() if is_load(name)) / self.seconds

    @property
    def error_rate(self) -> float:
        return self.counts.errors.total() / self.seconds


def is_load(command: str) -> bool:
    return command in _SLOT_MAPS or command.partition("|")[0] not in _ADMINISTRATION


def parse_counts(fields: Mapping[str, str], histograms: Reply) -> Counts:
    """A node's counters, from INFO and LATENCY HISTOGRAM."""
    counts = Counts(statistics=Counter({name: int(as_number(fields.get(name))) for name in _STATISTICS}))
    for name, value in fields.items():
        kind, _, subject = name.partition("_")
        if kind == "cmdstat" and (found := _COMMAND_COUNTS.match(value)):
            counts.calls[subject] = int(found[1])
            counts.microseconds[subject] = int(found[2])
        elif kind == "errorstat":
            counts.errors[subject] = int(as_number(value.removeprefix("count=")))
    counts.durations = _parse_histograms(histograms) or None
    return counts


def _parse_histograms(reply: Reply) -> Counter[tuple[str, int]]:
    """Convert the cumulative buckets of LATENCY HISTOGRAM to calls by command and upper bound."""
    durations: Counter[tuple[str, int]] = Counter()
    for name, entry in as_map(reply).items():
        numbers = [int(as_number(each)) for each in as_list(as_map(entry).get(b"histogram_usec"))]
        command = as_text(name)
        faster = 0
        for bound, calls in zip(numbers[::2], numbers[1::2], strict=False):
            durations[command, bound] = calls - faster
            faster = calls
    return durations


def difference(before: Counts, after: Counts, own: Counts) -> Counts | None:
    """Return how a node's counters have grown, or None after CONFIG RESETSTAT.

    Replication and the tool's `own` commands and errors are left out.
    """
    if before.calls - after.calls:
        return None
    own_calls: Counter[str] = Counter()
    for name, count in own.calls.items():
        own_calls[name if name in after.calls else name.partition("|")[0]] += count
    all_calls = after.calls - before.calls
    times = after.microseconds - before.microseconds
    calls = Counter(
        {name: count for name, count in (all_calls - own_calls).items() if name not in _REPLICATION}
    )
    counts = Counts(
        calls,
        Counter({name: times[name] * count // all_calls[name] for name, count in calls.items()}),
        after.errors - before.errors - own.errors,
        after.statistics - before.statistics,
    )
    if before.durations is not None and after.durations is not None:
        # A histogram does not say whose calls are in which bucket, so the tool's commands go entirely.
        hidden = own_calls.keys() | _REPLICATION
        new = after.durations - before.durations
        counts.durations = Counter({key: count for key, count in new.items() if key[0] not in hidden})
    return counts


def percentile(activities: Iterable[Activity], share: float) -> int | None:
    """The microseconds within which this share of the commands ran. None if no command was timed."""
    buckets: Counter[int] = Counter()
    for activity in activities:
        for (_, bound), calls in (activity.counts.durations or {}).items():
            buckets[bound] += calls
    missing = share * buckets.total()
    for bound in sorted(buckets):
        missing -= buckets[bound]
        if missing <= 0:
            return bound
    return None
