"""Keeps an `Overview` and the last hour's totals up to date."""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Iterable, Sequence
from itertools import islice

from shoal.cli.console.wording import count
from shoal.cli.diagnosis.finding import Finding
from shoal.cli.diagnosis.rules import Diagnosis
from shoal.cli.live import heat, workload
from shoal.cli.live.moves import Moves, plans
from shoal.cli.live.node_rows import NodeRows, server_name
from shoal.cli.live.overview import NodeRow, Overview, Problem
from shoal.cli.live.totals import Sample, take_sample, totals_of
from shoal.cli.observe.cluster_poll import ClusterPoll
from shoal.cli.observe.databases import database_rows
from shoal.cli.observe.observer import INTERVAL_SECONDS, Observer
from shoal.cli.observe.timeline import Event
from shoal.cli.observe.wording import EventRow, describe_event, is_detail, listing
from shoal.cluster.slots import SLOT_COUNT

EVENTS_SHOWN = 100
HISTORY_ROUNDS = 3600
_OPS_ROUNDS = 60


class Monitor:
    def __init__(self, observer: Observer, name: str = "") -> None:
        self.history: deque[Sample] = deque(maxlen=HISTORY_ROUNDS)
        self._observer = observer
        self._name = name or str(observer.poll.topology.seed)
        self._diagnosis = Diagnosis()
        self._rows = NodeRows()
        self._moves = Moves()
        self._slow_log = workload.MergedSlowLog()
        self.overview = self._summarize(observer.poll)

    async def update(self, timeout: float = INTERVAL_SECONDS) -> None:
        await self._observer.next_round(timeout)
        self.overview = self._summarize(self._observer.poll)

    def latest(self, rounds: int) -> list[Sample]:
        return list(islice(reversed(self.history), rounds))[::-1]

    def _summarize(self, poll: ClusterPoll) -> Overview:
        """Build what the views show from one poll, and add its totals to the history."""
        self._diagnosis.update(poll)
        findings = self._diagnosis.lasting
        nodes = self._rows.update(poll)
        problems = _problems(each for each in findings if not each.is_warning)
        if not poll.live and len(problems) > 1:
            problems = [_outage(problems)]
        state, tone = _state(poll, has_problems=bool(problems))
        sample = take_sample(poll, time.time(), self.history[-1] if self.history else None)
        self.history.append(sample)
        totals = totals_of(poll, sample)
        rates = heat.slot_rates(poll)
        return Overview(
            time=sample.time,
            name=self._name,
            description=_description(poll),
            is_cluster=poll.is_cluster,
            state=state,
            tone=tone,
            totals=totals.values,
            total_texts=totals.texts,
            gaps=totals.gaps,
            ops_history=[each.commands for each in self.latest(_OPS_ROUNDS) if each.commands is not None],
            serving=_serving(poll, nodes, findings),
            nodes=nodes,
            databases=database_rows(poll),
            plans=plans(poll),
            moves=self._moves.update(poll, sample.time),
            problems=problems,
            cautions=_problems(each for each in findings if each.is_warning),
            commands=workload.command_rows(poll),
            error_replies=workload.error_rows(poll),
            slow_log=self._slow_log.update(poll),
            slow_note=workload.slow_note(poll),
            latency_note=workload.latency_note(poll),
            heat=heat.cells(rates),
            hot_slots=heat.hot_slots(poll, rates),
            hot_keys=heat.hot_keys(poll),
            slots_note=heat.slots_note(poll),
            keys_note=heat.keys_note(poll),
            events=_event_rows(self._observer.timeline.events[::-1], poll),
        )


def _problems(findings: Iterable[Finding]) -> list[Problem]:
    return [Problem(each.summary, [*each.evidence], each.full_advice) for each in findings]


def _outage(problems: Sequence[Problem]) -> Problem:
    """Merge the problems of all nodes, of which none answers."""
    advice = "Start the nodes, with shoal up if they are local. If they are running, check the network."
    return Problem("No node answers.", [each.summary for each in problems], advice)


def _state(poll: ClusterPoll, *, has_problems: bool) -> tuple[str, str]:
    """Return the word for the overall state, and the tone that colors it."""
    if not poll.live:
        return "unreachable", "bad"
    has_primary = poll.is_cluster or any(each.report or each.is_linked for each in poll.primaries)
    if not (has_primary and any(report.is_ok for report in poll.live.values())):
        return "down", "bad"
    if has_problems:
        return "degraded", "warning"
    # A problem shows only once it has lasted. Until then, old reports must not pass for health.
    members = poll.members.values()
    if any(each.is_overdue or each.is_late or not (each.report or each.is_linked) for each in members):
        return "checking", "plain"
    return "healthy", "good"


def _description(poll: ClusterPoll) -> str:
    members = poll.members.values()
    if poll.is_cluster:
        shape = f"Cluster of {count(len(members), 'node')} in {count(len(poll.owners), 'shard')}"
    else:
        replicas = sum(bool(each.entry.primary_id) for each in members)
        shape = f"Standalone server with {count(replicas, 'replica') if replicas else 'no replicas'}"
    servers = listing(sorted({server_name(each) for each in poll.live.values()} - {""}))
    return f"{shape}, {servers}" if servers else shape


def _serving(poll: ClusterPoll, nodes: Sequence[NodeRow], findings: Sequence[Finding]) -> int:
    """Count the slots that clients can use.

    A slot can seem to have no owner while it moves, so only a lasting finding counts.
    """
    if not (poll.is_cluster and poll.live):
        return 0
    uncovered = sum(each.slots.bit_count() for each in findings if each.cause == "uncovered-slot")
    return SLOT_COUNT - uncovered - sum(node.slots for node in nodes if node.tone == "bad")


def _event_rows(newest_first: list[Event], poll: ClusterPoll) -> list[EventRow]:
    """Return the newest events, with a separate limit for minor ones.

    The votes of a large cluster must not push out the failover that they are about.
    """
    details = [event for event in newest_first if is_detail(event)][:EVENTS_SHOWN]
    others = [event for event in newest_first if not is_detail(event)][:EVENTS_SHOWN]
    shown = {*details, *others}
    return [describe_event(event, poll) for event in newest_first if event in shown]
