"""`shoal events`: the events of all nodes in one list."""

from __future__ import annotations

import json
from dataclasses import asdict, replace

from shoal.cli.commands.watching import watching
from shoal.cli.console.output import Printer, escape
from shoal.cli.console.terminal import print_stderr
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Credentials
from shoal.cli.observe.cluster_poll import ClusterPoll
from shoal.cli.observe.observer import Observer
from shoal.cli.observe.timeline import Event
from shoal.cli.observe.wording import describe_event, listing


async def run_events(
    seed: Address, credentials: Credentials, printer: Printer, *, last: int, follow: bool
) -> None:
    async with watching(seed, credentials) as observer:
        events = observer.timeline.events
        first = max(len(events) - last, 0)
        if follow:
            await _follow(observer, printer, skipped=events[:first])
    for gap in _gaps(observer.poll):
        printer.warning(gap)
    rows = [describe_event(event, observer.poll) for event in events[first:]]
    for row in rows:
        printer.line(str(row))
    printer.document({"events": [asdict(row) for row in rows]})


async def _follow(observer: Observer, printer: Printer, skipped: list[Event]) -> None:
    """Print each event once, and again for the slots that it gains. JSON has one object per line."""
    lines = Printer(out=printer.out)
    printed = {event: event.note.slots for event in skipped}
    gaps: list[str] = []
    while True:
        known = gaps
        gaps = _gaps(observer.poll)
        for gap in gaps:
            if gap not in known:
                print_stderr(escape(gap))
        events = observer.timeline.events
        for event in events:
            if printed.get(event) != event.note.slots:
                news = event.note._replace(slots=event.note.slots & ~printed.get(event, 0))
                row = describe_event(replace(event, note=news), observer.poll)
                lines.line(json.dumps(asdict(row)) if printer.as_json else str(row))
        printed = {event: event.note.slots for event in events}
        await observer.next_round()


def _gaps(poll: ClusterPoll) -> list[str]:
    """Say whose events are missing from the list."""
    gaps = [f"{member} does not answer." for member in poll.members.values() if member.report is None]
    if without := [member for member, report in poll.live.items() if report.events is None]:
        gaps.append(f"No past events from {listing(without)}. --follow shows what changes.")
    return gaps
