"""What the live views show. It is also their JSON. Texts come from servers, so a view must escape them."""

from __future__ import annotations

from dataclasses import dataclass, field

from shoal.cli.observe.wording import EventRow
from shoal.cli.topology.views import SlotRange

SLOTS_PER_CELL = 16
FAINT_HEAT = 1000
"""The least value in `heat` that is drawn as the hottest, so that the last traces of traffic stay small."""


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
    latency_us: int | None = None
    """99% of the commands of the last seconds ran within this time."""
    errors: float | None = None
    """Error replies per second."""
    disk: str | None = None
    is_down: bool = False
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
class CommandRow:
    """`rate` is in calls per second, and `share` is the part of the time of all commands."""

    name: str
    rate: float
    mean_us: float
    share: float


@dataclass(frozen=True, slots=True)
class ErrorRow:
    code: str
    count: int
    nodes: str


@dataclass(frozen=True, slots=True)
class SlowRow:
    time: int
    node: str
    microseconds: int
    command: str
    client: str


@dataclass(frozen=True, slots=True)
class Overview:
    time: float
    name: str
    description: str
    is_cluster: bool
    state: str
    tone: str
    totals: dict[str, str]
    gaps: dict[str, str]
    """For each of the `totals` that is only a part, what it leaves out."""
    ops_history: list[float]
    serving: int
    """The number of slots that clients can use."""
    nodes: list[NodeRow]
    """Those in trouble come first."""
    moves: list[Move]
    problems: list[Problem]
    cautions: list[Problem]
    commands: list[CommandRow]
    error_replies: list[ErrorRow]
    slow_log: list[SlowRow]
    """Newest first."""
    slow_note: str
    latency_note: str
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
