"""`shoal why`: explain the state of a node, a slot, a key or the whole cluster."""

from __future__ import annotations

from dataclasses import asdict
from math import inf

from shoal.cli.console.output import Printer
from shoal.cli.diagnosis.rules import diagnose, lasting
from shoal.cli.diagnosis.subjects import find_subject
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Credentials
from shoal.cli.observe.observer import observing
from shoal.cli.observe.wording import describe_event
from shoal.cluster.slot_sets import ranges_of

_EVENTS_SHOWN = 8


async def run_why(
    seed: Address, credentials: Credentials, printer: Printer, *, text: str, kind: str | None
) -> int:
    """Returns 1 if a problem affects the subject."""
    async with observing(seed, credentials) as observer:
        if findings := diagnose(observer.survey):
            await observer.next_round(inf)
            findings = lasting(findings, diagnose(observer.survey))
    survey = observer.survey
    subject = find_subject(survey, text, kind)
    relevant = [finding for finding in findings if subject.is_affected(finding, survey)]
    events = [event for event in observer.timeline.events if subject.appears_in(event.note)]
    rows = [describe_event(event, survey) for event in events[-_EVENTS_SHOWN:]]
    for fact in subject.facts:
        printer.line(fact)
    for finding in relevant:
        printer.line()
        printer.error(finding.summary)
        for line in (*finding.evidence, f"What to do: {finding.advice}"):
            printer.line(f"   {line}")
    if not relevant:
        printer.ok(f"No problem affects this {subject.kind}.")
    if len(relevant) < len(findings):
        printer.warning(f"The cluster has other problems: shoal why cluster {seed}")
    if rows:
        printer.line()
        printer.step("Recent events")
    for row in rows:
        printer.line(str(row))
    printer.document(
        {
            "subject": subject.kind,
            "facts": subject.facts,
            "findings": [{**asdict(finding), "slots": ranges_of(finding.slots)} for finding in relevant],
            "events": [asdict(row) for row in rows],
        }
    )
    return 1 if relevant else 0
