"""What happened in one round of `shoal torture`, and whether the server passed. No I/O."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field
from datetime import datetime
from functools import cached_property
from itertools import pairwise

from shoal.cli.torture.checkers import Anomaly, Finding
from shoal.cli.torture.filler import MAX_EVICTED_SHARE
from shoal.cli.torture.footprints import Footprint, find_leaks
from shoal.cli.torture.history import REDIRECTS, History, Outcome
from shoal.cli.torture.options import FaultKind
from shoal.cli.torture.plan import Settings
from shoal.cluster.slots import key_slot

FILLER_BYTES = 4096
_SHORTEST_OUTAGE = 0.25
_BATCH_SHARE = 0.01
"""Eviction works in batches, so it may be ahead of the writes by this share of `maxmemory`."""
_BYTES_PER_OPERATION = 64
"""The most that an operation adds to the lists, on average."""


@dataclass(slots=True, eq=False)
class Incident:
    """A fault as it happened. Times are seconds since the round began."""

    kind: FaultKind
    description: str
    began: float
    ended: float | None = None
    recovered: float | None = None
    promoted: str | None = None
    """The node that replaced the shard's primary."""


@dataclass(frozen=True, slots=True)
class Evictions:
    """What happened on full nodes from the start of one fault to the start of the next."""

    description: str
    evicted_keys: int
    written_keys: int
    """Filler keys, including those that a reshard moved."""
    operations: int

    def is_excessive(self, maxmemory: int) -> bool:
        """Whether the nodes evicted more than the writes of the same period needed."""
        written = self.written_keys * FILLER_BYTES + self.operations * _BYTES_PER_OPERATION
        return self.evicted_keys * FILLER_BYTES > MAX_EVICTED_SHARE * written + _BATCH_SHARE * maxmemory


@dataclass
class Round:
    """One cluster's life: clients append to lists and read them, while the faults of one seed strike."""

    settings: Settings
    seed: int
    began: datetime
    seconds: float = 0.0
    longest_stall: float = 0.0
    """The longest time in which this process, and so the network, did not run."""
    history: History = field(default_factory=History)
    incidents: list[Incident] = field(default_factory=list)
    final: dict[bytes, list[bytes] | None] = field(default_factory=dict)
    findings: list[Finding] = field(default_factory=list)
    evictions: list[Evictions] = field(default_factory=list)
    footprints: list[Footprint] = field(default_factory=list)
    is_shoal: bool = False
    incomplete_operations: int = 0
    """Planned operations that were impossible, were refused or timed out."""
    problems: list[str] = field(default_factory=list)
    """What went wrong outside the history, such as a crash or a replica with different data."""

    def is_violation(self, finding: Finding) -> bool:
        """Whether the finding breaks a guarantee. Asynchronous replication may drop recent writes."""
        if self.is_shoal and self.settings.is_planned and FaultKind.KILL not in self.settings.faults:
            return True  # only Shoal promises that planned operations lose nothing
        match finding.anomaly:
            case Anomaly.LOST:
                return self.settings.durable or finding.operations[0].is_confirmed
            case Anomaly.UNDONE_READ | Anomaly.UNDONE_POP | Anomaly.UNDONE_DELETION:
                return self.settings.durable
            case Anomaly.STALE_READ:
                return self.settings.linearizable_reads
        return True

    def failures(self) -> list[str]:
        """Return the reasons why the round failed."""
        reasons = list(self.problems)
        if unread := sum(values is None for values in self.final.values()):
            reasons.append(f"{unread:,} keys could not be read, so they were not checked")
        if not self.counts["acknowledged_writes"]:
            reasons.append("no write was acknowledged")
        codes = (each.error.partition(" ")[0] for each in self.history.operations)
        if self.settings.plain and (redirects := sum(code in REDIRECTS for code in codes)):
            reasons.append(f"plain clients got {redirects:,} redirects")
        if violations := Counter(each.anomaly for each in self.findings if self.is_violation(each)):
            listed = ", ".join(f"{count:,} {anomaly}" for anomaly, count in violations.items())
            reasons.append(f"the history breaks a guarantee ({listed})")
        reasons += [
            f"{each.evicted_keys:,} keys were evicted for {each.written_keys:,} written ({each.description})"
            for each in self.evictions
            if each.is_excessive(self.settings.maxmemory)
        ]
        reasons += [f"the spared node grew by {leak}" for leak in find_leaks(self.footprints, self.settings)]
        return reasons

    @cached_property
    def counts(self) -> dict[str, int]:
        """The totals of the report: operations by outcome, anomalies, evictions and faults."""
        counts = {f"{outcome}_{kind}": 0 for kind in ("writes", "reads") for outcome in Outcome}
        counts |= dict.fromkeys(["confirmed_writes", *Anomaly, "lost_confirmed"], 0)
        for operation in self.history.operations:
            counts[f"{operation.outcome}_{'reads' if operation.is_read else 'writes'}"] += 1
            counts["confirmed_writes"] += operation.is_confirmed
        for finding in self.findings:
            counts[finding.anomaly] += 1
            counts["lost_confirmed"] += finding.anomaly is Anomaly.LOST and finding.operations[0].is_confirmed
        if self.settings.is_planned:
            counts["incomplete_operations"] = self.incomplete_operations
        else:
            del counts[Anomaly.UNDONE_POP], counts[Anomaly.UNDONE_DELETION]
        if self.settings.maxmemory:
            counts["filler_keys"] = sum(each.written_keys for each in self.evictions)
            counts["evicted_keys"] = sum(each.evicted_keys for each in self.evictions)
        return counts | {"faults": len(self.incidents)}

    def incident_of(self, finding: Finding) -> Incident | None:
        """Return the fault that was in progress during the affected operation, or else the next fault."""
        if not finding.operations:
            return None
        for incident in self.incidents:
            if incident.recovered is None or finding.operations[0].invoked <= incident.recovered:
                return incident
        return None

    @cached_property
    def outages(self) -> list[tuple[float, float]]:
        """The start and end of each period in which one slot acknowledged no write."""
        times = {key_slot(tag): [0.0, self.seconds] for tag in self.settings.tags}
        for each in self.history.operations:
            if each.request.is_write and each.outcome is Outcome.ACKNOWLEDGED and each.completed is not None:
                times[each.request.slot].append(each.completed)
        shortest = max(_SHORTEST_OUTAGE, 8 * self.settings.pace)  # a few reads in a row are not an outage
        gaps = (gap for moments in times.values() for gap in pairwise(sorted(moments)))
        return [(start, end) for start, end in gaps if end - start > shortest]

    @property
    def availability(self) -> float:
        """The share of the time in which the average slot accepted writes."""
        return 1 - sum(end - start for start, end in self.outages) / (self.seconds * len(self.settings.tags))

    def longest_outage(self, incident: Incident) -> float:
        """Return the most seconds for which a slot took no write, around this fault."""
        until = incident.recovered or self.seconds
        lengths = (end - start for start, end in self.outages if start < until and end > incident.began)
        return max(lengths, default=0.0)
