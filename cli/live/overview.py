"""What the live views show. It is also their JSON. Texts come from servers, so a view must escape them."""

from __future__ import annotations

from dataclasses import dataclass, field

from shoal.cli.observe.wording import EventRow
from shoal.cli.topology.views import SlotRange

SLOTS_PER_CELL = 16


@dataclass(slots=True)
class NodeRow:
    """A figure is None if it is unknown or does not apply. The nodes of a shard have the same color."""

    id: str
    address: str
    role: str
    colour: int | None  # a key of `shoal top --json`, so it keeps this spelling
    state: str
    tone: str
    ranges: tuple[SlotRange, ...]
    slots: int
    keys: int | None = None
    ops: float | None = None
    cpu_percent: float | None = None
    memory: float | None = None
    clients: float | None = None
    lag_bytes: float | None = None
    details: dict[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Move:
    ranges: tuple[SlotRange, ...]
    target: str
    text: str


@dataclass(frozen=True, slots=True)
class Hot:
    """A hot slot or key. `label` is `value` with its unit."""

    name: str
    slot: int
    node: str
    value: float
    label: str


@dataclass(frozen=True, slots=True)
class Problem:
    summary: str
    evidence: list[str]
    advice: str


@dataclass(frozen=True, slots=True)
class Overview:
    time: float
    state: str
    tone: str
    totals: dict[str, str]
    ops_history: list[float]
    nodes: list[NodeRow]
    moves: list[Move]
    problems: list[Problem]
    heat: list[int]
    """Microseconds of CPU time per second, for each group of `SLOTS_PER_CELL` slots."""
    hot_slots: list[Hot]
    hot_keys: list[Hot]
    slots_note: str
    """Why `hot_slots` is empty or incomplete."""
    keys_note: str
    events: list[EventRow]
    """Newest first."""

    def owner_of(self, slot: int) -> NodeRow | None:
        return next((node for node in self.nodes if any(a <= slot <= b for a, b in node.ranges)), None)
