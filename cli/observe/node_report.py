"""What one node reported in one round. No I/O."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from math import inf

from shoal.cli.network.addresses import Address
from shoal.cli.observe.activity import Activity, Counts
from shoal.cli.observe.events import NodeEvent
from shoal.cli.observe.fields import as_number
from shoal.cli.observe.slow_log import SlowCommand, Spike
from shoal.cli.observe.traffic import HotKey
from shoal.cli.topology.conditions import Condition, reported_conditions
from shoal.cli.topology.endpoints import EndpointType
from shoal.cli.topology.migrations import Migration
from shoal.cli.topology.move_progress import RunningPlan
from shoal.cli.topology.views import LiveNode, NodeEntry
from shoal.cluster.state.history import Kind, Note, Tag

CURRENT_SECONDS = 3
"""A node repeats the event of a lasting problem more often than this."""
SILENT_SECONDS = 2
ACTIVITIES_KEPT = 20
_MOVING_COMMANDS = ("migrate", "restore-asking", "cluster|setslot")


@dataclass
class NodeReport:
    """What a node has answered to one poll.

    `fields` combines INFO, CLUSTER INFO and a few directives. None means that the node cannot tell.
    """

    node: LiveNode
    fields: Mapping[str, str]
    time: float
    """The tool's clock, in Unix seconds, halfway through the request."""
    round_trip: float
    clock: float | None
    """The node's clock."""
    started: float | None = None
    """When the process started, on the tool's clock."""
    counts: Counts = field(default_factory=Counts)
    activities: Sequence[Activity] = ()
    """The node's activity in the last rounds, oldest first. Empty after a restart or CONFIG RESETSTAT."""
    cpu_share: float | None = None
    owners_changed_at: float = -inf
    """When the tool last saw the node's slot map change."""
    keys_moved_at: float = -inf
    """When the tool last saw it take part in a move key by key."""
    events: Sequence[NodeEvent] | None = None
    migrations: Sequence[Migration] = ()
    plans: Sequence[RunningPlan] = ()
    """The reshards that tools have announced on this node."""
    hidden_keys: int = 0
    """How many of its keys are a migration's copies, which clients cannot see."""
    slot_rates: Mapping[int, float] | None = None
    hot_keys: Sequence[HotKey] | None = None
    slow_commands: Sequence[SlowCommand] | None = None
    spikes: Sequence[Spike] = ()
    polling_commands: frozenset[str] = frozenset()
    """The commands with which the tool reads the node, as INFO commandstats names them."""
    forbidden: Sequence[str] = ()
    """The commands that the ACL user may not run, such as SLOWLOG GET."""
    endpoint_type: EndpointType = EndpointType.IP
    """Only the first report of the seed has it."""
    redirects_to: Address | None = None
    """A primary of the cluster from which the node was removed."""

    def continue_from(self, last: NodeReport, activity: Activity | None) -> None:
        """Fill in what needs the previous report of the same process."""
        has_same_owners = self.node.slot_owners() == last.node.slot_owners()
        self.owners_changed_at = last.owners_changed_at if has_same_owners else self.time
        self.keys_moved_at = last.keys_moved_at
        if activity is not None:
            self.activities = [*last.activities, activity][-ACTIVITIES_KEPT:]
            self.cpu_share = max(self.cpu_seconds - last.cpu_seconds, 0) / activity.seconds
            if any(name in activity.counts.calls for name in _MOVING_COMMANDS):
                self.keys_moved_at = self.time

    @property
    def is_cluster(self) -> bool:
        return self.fields.get("cluster_enabled") != "0"

    @cached_property
    def entries(self) -> dict[str, NodeEntry]:
        return {
            entry.id: entry for entry in self.node.view if entry.is_myself or "handshake" not in entry.flags
        }

    @property
    def conditions(self) -> dict[str, Condition]:
        """The node's active conditions, by code."""
        return reported_conditions(self.fields)

    @property
    def has_info(self) -> bool:
        return "used_memory" in self.fields

    @property
    def visible_keys(self) -> int:
        return self.node.keys - self.hidden_keys

    @property
    def clients(self) -> float:
        """The number of connected clients, without the tool itself."""
        return max(self.number("connected_clients") - 1, 0)

    @property
    def uptime(self) -> float | None:
        return None if self.started is None else self.time - self.started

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
    def refuses_logins(self) -> bool:
        return any(
            each.counts.errors.keys() & {"WRONGPASS", "NOAUTH"} for each in self.activities[-CURRENT_SECONDS:]
        )

    def number(self, name: str) -> float:
        return as_number(self.fields.get(name))

    def has_flagged(self, node_id: str, flags: Sequence[str] = ("fail", "fail?")) -> bool:
        return node_id in self.entries and not self.entries[node_id].flags.isdisjoint(flags)

    def ping_wait_seconds(self, node_id: str) -> float:
        """For how many seconds a peer has not answered this node's ping."""
        sent_ms = self.entries[node_id].ping_sent_ms if node_id in self.entries else 0
        return (self.clock or self.time) - self.round_trip - sent_ms / 1000 if sent_ms else 0

    def hears(self, peer: NodeEntry) -> bool:
        """Whether this node receives packets from a peer.

        That is so if its pings are answered, or if it does not suspect the peer although a ping has timed
        out. Only the peer's own packets can prevent that suspicion.
        """
        silence = self.ping_wait_seconds(peer.id)
        if silence <= 0:
            return peer.is_healthy_peer
        is_flagged = self.has_flagged(peer.id, ["fail", "fail?", "noaddr"])
        return silence > self.node_timeout + SILENT_SECONDS and not is_flagged

    def gets_no_pong_from(self, node_id: str) -> bool:
        """Whether this node gets no answer from a peer.

        FAIL is no proof: the flag can come from other nodes, and it outlasts the failure.
        """
        return self.ping_wait_seconds(node_id) > SILENT_SECONDS or self.has_flagged(node_id, ["fail?"])

    def recent_event_texts(
        self, kind: Kind, node_id: str, seconds: float = CURRENT_SECONDS, *, tag: Tag | None = None
    ) -> list[str]:
        """Return the texts of `recent_events`, optionally only of those with a tag."""
        notes = self.recent_events(kind, node_id, seconds)
        return [note.text for note in notes if tag is None or tag in note.tags]

    def recent_events(self, kind: Kind, node_id: str, seconds: float = CURRENT_SECONDS) -> list[Note]:
        """Return the events about a node that occurred in the last seconds, oldest first."""
        return [
            event.note
            for event in self.events or ()
            if event.note.kind is kind and event.note.node == node_id and self.time - event.last < seconds
        ]
