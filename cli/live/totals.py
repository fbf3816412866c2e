"""The figures of all nodes together, in one round."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from typing import NamedTuple

from shoal.cli.console.wording import size
from shoal.cli.diagnosis.reachability import has_exited
from shoal.cli.live.workload import command_title
from shoal.cli.observe.activity import Activity, percentile
from shoal.cli.observe.cluster_poll import ClusterPoll, Member
from shoal.cli.observe.wording import listing, microseconds, rate
from shoal.cluster.slots import SLOT_COUNT

UNKNOWN = "unknown"


class Sample(NamedTuple):
    """Rates are per second. A figure is None if no node has given it.

    Commands, keys, evictions and expiries leave out the replicas, which repeat them.
    """

    time: float
    is_partial: bool
    """Whether a primary is missing from the figures."""
    commands: float | None
    latency_us: int | None
    """99% of the commands ran within this time."""
    slowest_us: int | None
    """All of them did. One long command can stall a node without changing the percentile."""
    errors: float | None
    hit_percent: float | None
    evictions: float | None
    expiries: float | None
    memory: float | None
    keys: float | None
    clients: float | None
    costliest_command: str
    commonest_error: str
    slowest_node: str


def current_activities(poll: ClusterPoll) -> dict[Member, Activity]:
    return {
        member: report.activities[-1]
        for member, report in poll.live.items()
        if report.activities and not member.is_late
    }


def take_sample(poll: ClusterPoll, now: float, last: Sample | None) -> Sample:
    active = current_activities(poll)
    everywhere = active.values()
    primaries = [active[each] for each in poll.primaries if each in active]
    hits, misses = (
        sum(each.rate(name) for each in everywhere) for name in ("keyspace_hits", "keyspace_misses")
    )
    latencies = Counter({str(member): percentile([each], 1) or 0 for member, each in active.items()})
    known = {member: report for member, report in poll.live.items() if report.has_info}
    keys = _total(known[each].visible_keys for each in poll.primaries if each in known)
    if last is not None and _spans_handoff(poll):
        keys = last.keys
    return Sample(
        time=round(now, 3),
        is_partial=any(each not in (active or poll.live) for each in poll.primaries),
        commands=_total(each.command_rate for each in primaries),
        latency_us=percentile(everywhere, 0.99),
        slowest_us=percentile(everywhere, 1),
        errors=_total(each.error_rate for each in everywhere),
        hit_percent=round(100 * hits / (hits + misses), 1) if hits + misses else None,
        evictions=_total(each.rate("evicted_keys") for each in primaries),
        expiries=_total(each.rate("expired_keys") for each in primaries),
        memory=_total(each.number("used_memory") for each in known.values()),
        keys=keys,
        clients=_total(each.clients for each in known.values()),
        costliest_command=command_title(_greatest(each.counts.microseconds for each in primaries)),
        commonest_error=_greatest(each.counts.errors for each in everywhere),
        slowest_node=_greatest([latencies]) if len(active) > 1 else "",
    )


def _spans_handoff(poll: ClusterPoll) -> bool:
    """Whether moving slots changed their owner between two reports, so that both or neither have the keys."""
    claimed = sum(each.entry.slot_bits.bit_count() for each in poll.members.values())
    return claimed != SLOT_COUNT and bool(poll.migrations)


def _total(values: Iterable[float]) -> float | None:
    known = list(values)
    return round(sum(known), 1) if known else None


def _greatest(counters: Iterable[Counter[str]]) -> str:
    total: Counter[str] = Counter()
    for counter in counters:
        total.update(counter)
    return max(+total, key=total.__getitem__, default="")


class Totals(NamedTuple):
    """Each total by its title: as a number, as text, and what it leaves out if it is partial."""

    values: dict[str, float | None]
    texts: dict[str, str]
    gaps: dict[str, str]


def totals_of(poll: ClusterPoll, sample: Sample) -> Totals:
    active = current_activities(poll)
    primaries = poll.primaries
    known = {member for member, report in poll.live.items() if report.has_info}
    running = [each for each in poll.members.values() if not has_exited(poll, each)]
    values: dict[str, float | None] = {"Nodes up": len(poll.live)}
    texts = {"Nodes up": f"{len(poll.live)} of {len(poll.members)}"}
    gaps = {}
    for name, value, text, wanted, counted in (
        ("Commands/s", sample.commands, rate, primaries, active),
        ("Keys", sample.keys, rate, primaries, known),
        ("Memory", sample.memory, size, running, known),
        ("Clients", sample.clients, rate, running, known),
        ("Latency p99", sample.latency_us, microseconds, running, active),
        ("Errors/s", sample.errors, rate, running, active),
        ("Hit rate", sample.hit_percent, "{:.1f}%".format, running, active),
        ("Evictions/s", sample.evictions, rate, primaries, active),
    ):
        values[name] = value
        texts[name] = UNKNOWN if value is None else text(value)
        if value is not None and (missing := [each for each in wanted if each not in counted]):
            gaps[name] = f"without {listing(missing)}"
    if sample.latency_us is None and any(each.counts.durations is not None for each in active.values()):
        texts["Latency p99"] = "idle"
    if sample.hit_percent is None and active:
        texts["Hit rate"] = "no reads"
    return Totals(values, texts, gaps)
