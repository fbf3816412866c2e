"""What one node reported in one round. No I/O."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property

from shoal.cli.observe.events import NodeEvent
from shoal.cli.observe.fields import as_number
from shoal.cli.observe.traffic import HotKey
from shoal.cli.topology.migrations import Migration
from shoal.cli.topology.views import LiveNode, NodeEntry
from shoal.cluster.state.history import Kind

CURRENT_SECONDS = 3
"""A node repeats the event of a lasting problem more often than this."""
SILENT_SECONDS = 2


@dataclass
class Reading:
    """`fields` combines INFO, CLUSTER INFO and a few directives. None means that the node cannot tell."""

    node: LiveNode
    fields: Mapping[str, str]
    time: float
    """The tool's clock, in Unix seconds, halfway through the request."""
    round_trip: float
    clock: float | None
    """The node's clock."""
    cpu_share: float = 0
    new_refused_logins: float = 0
    events: Sequence[NodeEvent] | None = None
    migrations: Sequence[Migration] = ()
    slot_rates: Mapping[int, float] | None = None
    hot_keys: Sequence[HotKey] | None = None

    @cached_property
    def lines(self) -> dict[str, NodeEntry]:
        return {line.id: line for line in self.node.view if line.is_myself or "handshake" not in line.flags}

    @property
    def is_ok(self) -> bool:
        return self.fields.get("cluster_state") != "fail"

    @property
    def is_link_down(self) -> bool:
        return self.fields.get("master_link_status") == "down"

    @property
    def node_timeout(self) -> float:
        return self.number("cluster-node-timeout") / 1000 or 15

    @property
    def cpu_seconds(self) -> float:
        return self.number("used_cpu_sys") + self.number("used_cpu_user")

    @property
    def refused_logins(self) -> float:
        counts = (self.fields.get(f"errorstat_{code}", "") for code in ("WRONGPASS", "NOAUTH"))
        return sum(as_number(count.removeprefix("count=")) for count in counts)

    def number(self, name: str) -> float:
        return as_number(self.fields.get(name))

    def has_flagged(self, node_id: str, flags: Sequence[str] = ("fail", "fail?")) -> bool:
        return node_id in self.lines and not self.lines[node_id].flags.isdisjoint(flags)

    def silence(self, node_id: str) -> float:
        """For how many seconds a peer has not answered this node's ping."""
        sent_ms = self.lines[node_id].ping_sent_ms if node_id in self.lines else 0
        return (self.clock or self.time) - self.round_trip - sent_ms / 1000 if sent_ms else 0

    def misses(self, node_id: str) -> bool:
        """FAIL is no proof: the flag can come from other nodes, and it outlasts the failure."""
        return self.silence(node_id) > SILENT_SECONDS or self.has_flagged(node_id, ["fail?"])

    def recent(self, kind: Kind, node_id: str, seconds: float = CURRENT_SECONDS) -> list[str]:
        """The texts of the events about a node that occurred in the last seconds, oldest first."""
        return [
            event.note.text
            for event in self.events or ()
            if event.note.kind is kind and event.note.node == node_id and self.time - event.last < seconds
        ]
