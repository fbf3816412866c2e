"""Numbers, lists and events as people read them."""

from __future__ import annotations

import time
from collections.abc import Iterable
from dataclasses import dataclass

from shoal.cli.observe.cluster_poll import ClusterPoll
from shoal.cli.observe.timeline import Event
from shoal.cli.topology.views import SlotRange
from shoal.cluster.quorum import majority
from shoal.cluster.slot_sets import ranges_of
from shoal.cluster.state.changes import state_changed
from shoal.cluster.state.history import Kind

_ITEMS_SHOWN = 5
_TONES = {
    **dict.fromkeys((Kind.FAIL, Kind.DISK, Kind.NO_ELECTION, Kind.STATE), "bad"),
    **dict.fromkeys((Kind.PFAIL, Kind.VOTE_REFUSED, Kind.BUS, Kind.REPLICATION, Kind.CLOCK), "warning"),
    **dict.fromkeys((Kind.RECOVERED, Kind.FAILOVER), "good"),
}
_DETAILS = frozenset({Kind.ELECTION, Kind.VOTE, Kind.EPOCH})


def is_detail(event: Event) -> bool:
    """Whether it is one of the many steps of a failover that went well."""
    return event.note.kind in _DETAILS


def listing(items: Iterable[object]) -> str:
    texts = [str(item) for item in items]
    if len(texts) > _ITEMS_SHOWN + 1:
        texts[_ITEMS_SHOWN:] = [f"{len(texts) - _ITEMS_SHOWN} more"]
    return f"{', '.join(texts[:-1])} and {texts[-1]}" if len(texts) > 1 else "".join(texts)


def slot_list(slots: int) -> str:
    return listing(first if first == last else f"{first}-{last}" for first, last in ranges_of(slots))


def slot_names(slots: int) -> str:
    return f"{'slot' if slots.bit_count() == 1 else 'slots'} {slot_list(slots)}"


def duration(seconds: float) -> str:
    for unit, length in (("days", 86400), ("hours", 3600), ("minutes", 60), ("seconds", 1)):
        if seconds >= 2 * length:
            return f"{seconds / length:.0f} {unit}"
    return f"{seconds:.1f} seconds"


def rate(per_second: float) -> str:
    return f"{per_second:.1f}" if 0 < per_second < 0.95 else f"{per_second:,.0f}"


def microseconds(count: float) -> str:
    for unit, length in (("s", 10**6), ("ms", 10**3)):
        if count >= length:
            return f"{count / length:,.1f} {unit}"
    return f"{count:.0f} µs"


@dataclass(frozen=True, slots=True)
class EventRow:
    """An event with addresses instead of ids. `node` is still an id."""

    time: float
    kind: str
    tone: str
    node: str
    text: str
    slots: tuple[SlotRange, ...]
    seen_by: list[str]
    remark: str
    """Names the observers if they are few. A node that was away learns old news late."""
    is_detail: bool

    def __str__(self) -> str:
        moment = (
            f"{time.strftime('%b %d %H:%M:%S', time.localtime(self.time))}.{int(self.time % 1 * 1000):03}"
        )
        return f"{moment}  {self.kind:<12}  {self.text} {self.remark}".rstrip()


def describe_event(event: Event, poll: ClusterPoll) -> EventRow:
    note = event.note
    seen_by = sorted(map(poll.with_addresses, event.observers))
    is_own = all(map(note.text.startswith, event.observers))
    is_common = len(seen_by) >= majority(len(poll.live))
    return EventRow(
        time=event.time,
        kind=note.kind.value,
        tone="good" if note == state_changed(True) else _TONES.get(note.kind, "plain"),
        node=note.node,
        text=poll.with_addresses(note.text) + (f" [{slot_list(note.slots)}]" if note.slots else ""),
        slots=ranges_of(note.slots),
        seen_by=seen_by,
        remark="" if is_own or is_common else f"(seen by {listing(seen_by)})",
        is_detail=is_detail(event),
    )
