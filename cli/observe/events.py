"""The events of one node: parsed from CLUSTER EVENTS, or derived from two of its views. No I/O."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from shoal.cli.network.replies import Reply
from shoal.cli.observe.fields import as_list, as_map, as_number, as_text
from shoal.cli.topology.views import NodeEntry, parse_slot_ranges
from shoal.cluster.state import changes
from shoal.cluster.state.history import CAPACITY, Kind, Note, Tag

_KINDS = {kind.value: kind for kind in Kind}


@dataclass(frozen=True, slots=True)
class NodeEvent:
    """The times of the first and the last occurrence are Unix seconds on the tool's clock."""

    note: Note
    first: float
    last: float
    id: int = 0
    cursor: int = 0


def parse_events(reply: Reply, now: float) -> Iterator[NodeEvent]:
    """Parse a reply to CLUSTER EVENTS. Kinds that this version does not know are skipped."""
    for position, fields in enumerate(map(as_map, as_list(reply)[-CAPACITY:])):
        kind, node, text = (as_text(fields.get(name)) for name in (b"kind", b"node", b"text"))
        first, last = (now - as_number(fields.get(name)) / 1000 for name in (b"age-ms", b"idle-ms"))
        event_id, cursor = (int(as_number(fields.get(name))) for name in (b"id", b"cursor"))
        if kind in _KINDS and first > 0:
            tags = _parse_tags(fields.get(b"tags"))
            note = Note(_KINDS[kind], node, text, _parse_slots(fields.get(b"slots")), tags)
            first += position * 1e-6  # keeps the node's order within a millisecond
            yield NodeEvent(note, min(first, now), min(last, now), event_id, cursor)


def _parse_slots(reply: Reply) -> int:
    return parse_slot_ranges(reply.decode("latin-1")) if isinstance(reply, bytes) else 0


def _parse_tags(reply: Reply) -> tuple[Tag, ...]:
    names = as_text(reply).split()
    return tuple(tag for tag in Tag if tag in names)


def derive_notes(before: Sequence[NodeEntry], after: Sequence[NodeEntry]) -> Iterator[Note]:
    """Infer events from two consecutive views, for a server without CLUSTER EVENTS."""
    old_flags = {entry.id: entry.flags for entry in before}
    for entry in after:
        added = entry.flags - old_flags.get(entry.id, entry.flags)
        removed = old_flags.get(entry.id, entry.flags) - entry.flags
        if "fail" in added:
            yield changes.failed(entry.id)
        elif "fail?" in added:
            yield changes.suspected(entry.id)
        elif removed & {"fail", "fail?"}:
            yield changes.recovered(entry.id)
    yield from changes.differences(_outline(before), _outline(after))


def _outline(view: Sequence[NodeEntry]) -> dict[str, changes.Outline]:
    return {
        entry.id: changes.Outline(
            entry.host and f"{entry.host}:{entry.port}",
            entry.primary_id or "",
            entry.config_epoch,
            entry.slot_bits,
        )
        for entry in view
        if "handshake" not in entry.flags
    }
