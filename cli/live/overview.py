"""What the live views show. It is also their JSON. Texts come from servers, so a view must escape them."""

from __future__ import annotations

import re
from dataclasses import dataclass, field, replace

from shoal.cli.observe.databases import DatabaseRow
from shoal.cli.observe.wording import EventRow
from shoal.cli.topology.views import SlotRange

SLOTS_PER_CELL = 16
FAINT_HEAT = 1000
"""The least value in `heat` that is drawn as the hottest, so that the last traces of traffic stay small."""
_HIDDEN = "(hidden)"
_NEEDS_TOKEN = "To see what is hidden, open the URL that shoal dashboard printed."
_FROM_QUOTED_BYTES = re.compile(r"""\bb['"].*""", re.DOTALL)
"""This is how the reason of a failed sync or migration names a key."""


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
    name: str = ""
    """The host name in the nodes' own network, if the tool is outside it."""

    @property
    def label(self) -> str:
        return f"{self.address} ({self.name})" if self.name else self.address


@dataclass(frozen=True, slots=True)
class Move:
    ranges: tuple[SlotRange, ...]
    target: str
    text: str
    share: float | None = None
    """The part that is copied, from 0 to 1, if the source tells."""


@dataclass(frozen=True, slots=True)
class Plan:
    """A running reshard, rebalance or drain, which may consist of many moves."""

    text: str
    share: float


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
    """What `shoal top` and the dashboard show after one poll of the nodes."""

    time: float
    name: str
    description: str
    is_cluster: bool
    state: str
    tone: str
    totals: dict[str, float | None]
    """Memory is in bytes, latency in microseconds, and the hit rate in percent."""
    total_texts: dict[str, str]
    gaps: dict[str, str]
    """For each of the `totals` that is only a part, what it leaves out."""
    ops_history: list[float]
    serving: int
    """The number of slots that clients can use."""
    nodes: list[NodeRow]
    """One row for each node. The nodes in trouble come first."""
    databases: list[DatabaseRow]
    """Empty unless the cluster has whole databases."""
    plans: list[Plan]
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

    def without_values(self) -> Overview:
        """Keep the figures, and hide what clients have sent. Even a renamed command's name is a secret."""
        return replace(
            self,
            slow_log=[replace(row, command=_HIDDEN, client=_HIDDEN) for row in self.slow_log],
            slow_note=f"{self.slow_note} {_NEEDS_TOKEN}".lstrip() if self.slow_log else self.slow_note,
            hot_keys=[replace(key, name=_HIDDEN) for key in self.hot_keys],
            keys_note=f"{self.keys_note} {_NEEDS_TOKEN}".lstrip() if self.hot_keys else self.keys_note,
            events=[replace(row, text=_FROM_QUOTED_BYTES.sub(_HIDDEN, row.text)) for row in self.events],
        )

    def owner_of(self, slot: int) -> NodeRow | None:
        return next((node for node in self.nodes if any(a <= slot <= b for a, b in node.ranges)), None)
