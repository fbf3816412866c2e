"""Compares the outcomes of one schedule on Shoal and on a reference, such as Redis.

Shoal must lose no write that the reference keeps. It may be down for over a node timeout longer only while a
missing node has acknowledged writes that no running node has.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass, field
from enum import StrEnum

from tests.bench.schedules.outcome import Census, Outcome, ShardOutcome
from tests.bench.schedules.schedule import NODE_TIMEOUT_MS, seconds
from tests.bench.schedules.workload import CENSUS_EVERY_MS

START_DELAY_MS = 2000
"""A primary that returns serves only after this time, on any server."""
LONGEST_FAILOVER_MS = 2 * NODE_TIMEOUT_MS
RUNS_OF_A_DIFFERENCE = 3


class Fault(StrEnum):
    LOSS = "loss"
    REVIVAL = "revival"
    OUTAGE = "outage"
    NO_RECOVERY = "no recovery"


@dataclass
class Verdict:
    faults: dict[Fault, str] = field(default_factory=dict)
    """The first case of each kind."""
    remarks: list[str] = field(default_factory=list)
    """Where Shoal did worse in a way that the rule allows."""

    @property
    def lines(self) -> list[str]:
        return [*(f"{fault}: {text}" for fault, text in self.faults.items()), *self.remarks]


def compare(subject: Outcome, reference: Outcome) -> Verdict:
    verdict = Verdict()
    for name, ours in subject.shards.items():
        _compare_keys(verdict, name, ours, reference.shards[name])
    _compare_outages(verdict, subject, reference)
    if reference.has_recovered and not subject.has_recovered:
        verdict.faults[Fault.NO_RECOVERY] = "with all nodes back, a shard or a replica stays out"
    return verdict


def repeated(runs: Iterable[Collection[Fault]]) -> set[Fault]:
    """Return the faults of more than one run. One alone may be chance, such as an election's delay."""
    counts = Counter(fault for faults in runs for fault in faults)
    return {fault for fault, count in counts.items() if count > 1}


def _describe(batches: Collection[int]) -> str:
    return f"{len(batches)} (from {seconds(max(min(batches), 0))} to {seconds(max(*batches, 0))} s)"


def _compare_keys(verdict: Verdict, name: str, ours: ShardOutcome, theirs: ShardOutcome) -> None:
    if lost := ours.lost & theirs.kept:
        text = f"shard {name} loses writes that the reference keeps: {_describe(lost)}"
        verdict.faults.setdefault(Fault.LOSS, text)
    # A reference that has lost all its keys revives none, but it has not kept the deletions either.
    if revived := (ours.revived & theirs.kept) - theirs.old_keys:
        text = f"shard {name} revives keys that stay deleted on the reference: {_describe(revived)}"
        verdict.faults.setdefault(Fault.REVIVAL, text)
    if unmatched := ours.lost - theirs.written:
        text = f"shard {name} loses writes that the reference did not acknowledge: {_describe(unmatched)}"
        verdict.remarks.append(f"not compared: {text}")


def _compare_outages(verdict: Verdict, subject: Outcome, reference: Outcome) -> None:
    """One shard without a primary stops them all, so a missing write on any shard excuses each of them."""
    waits = dict(_waits_for_writes(subject))
    excuse = ""
    for name, ours in subject.shards.items():
        theirs = reference.shards[name]
        # Where the reference is down too, there is nothing to excuse.
        unexcused = {
            batch: ms
            for batch, ms in ours.failed.items()
            if batch in theirs.failed or not any(_covers(census, batch) for census in waits)
        }
        if excess := _excess(unexcused, theirs.failed):
            verdict.faults.setdefault(Fault.OUTAGE, f"shard {name} {excess}")
        elif excess := _excess(ours.failed, theirs.failed):
            excuse = excuse or f"shard {name} {excess}"
    if excuse:
        nodes = sorted({node for census in waits for node in census.missing_nodes})
        times = [census.at_ms for census in waits]
        verdict.remarks.append(
            f"excused: {excuse}, but from {seconds(min(times))} to {seconds(max(times))} s, up to "
            f"{max(waits.values())} acknowledged writes were only on missing nodes ({' '.join(nodes)})"
        )


def _excess(ours: dict[int, int], theirs: dict[int, int]) -> str:
    """Say how the failed batches break the rule, if they do. No earlier gain makes up for a long outage."""
    longer_ms = sum(ours.values()) - sum(theirs.values())
    if longer_ms > NODE_TIMEOUT_MS:
        return f"is down for {seconds(longer_ms)} s longer"
    stretch_ms: dict[int, int] = {}
    for batch in sorted(ours.keys() - theirs.keys()):
        stretch_ms[batch + ours[batch]] = stretch_ms.get(batch, 0) + ours[batch]
    if (longest_ms := max(stretch_ms.values(), default=0)) > LONGEST_FAILOVER_MS:
        return f"is down for {seconds(longest_ms)} s on end while the reference serves"
    return ""


def _waits_for_writes(outcome: Outcome) -> Iterator[tuple[Census, int]]:
    """Yield each census at which missing nodes had the only copy of acknowledged writes, with their number.

    The proof is that no running node had these writes, and that they turned up again later.
    """
    written = {(name, batch) for name, shard in outcome.shards.items() for batch in shard.written}
    seen_later: set[tuple[str, int]] = set()
    for census in sorted(outcome.censuses, key=lambda each: -each.at_ms):
        absent = (seen_later & written) - census.present
        count = sum(batch < census.at_ms for _, batch in absent)
        if count and census.missing_nodes:
            yield census, count
        seen_later |= census.present


def _covers(census: Census, batch: int) -> bool:
    """The nodes may have left just after the census before, and returned just before the next."""
    return census.at_ms - CENSUS_EVERY_MS < batch < census.at_ms + CENSUS_EVERY_MS + START_DELAY_MS
