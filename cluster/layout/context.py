"""The layout's state in memory. None of it survives a restart, and no other protocol reads it."""

from __future__ import annotations

from dataclasses import field
from random import Random

from shoal.cluster.failover.context import FailoverContext
from shoal.cluster.layout.hello import Hello, Peer
from shoal.cluster.layout.planning.inventory import Inventory
from shoal.cluster.layout.planning.steps import LayoutPlan, Step
from shoal.cluster.settings import ClusterSettings, Dataset, Layout, Seed
from shoal.cluster.state.bootstrap_plans import BootstrapPlan
from shoal.cluster.state.view import ClusterView
from shoal.support.lazy_dataclasses import dataclass


@dataclass(slots=True)
class SeedConnection:
    """An outbound discovery connection to whichever node listens at one address."""

    link: int = 0
    """The ID of the latest bus link, which may be closed."""
    dialed_ms: int = 0
    """When that link was opened."""
    heard_ms: int = 0
    """When the last reply arrived on that link, or else when it was opened."""
    sent: Hello | None = None
    """The last hello that we sent on it, at `sent_ms`."""
    sent_ms: int = 0
    peer: Peer | None = None
    """The last reply, as long as the link is open."""
    error: str = ""
    """Why the last attempt to connect failed."""


@dataclass(slots=True)
class DiscoveryState:
    """A node's progress in finding its peers, and in bootstrapping a cluster with them."""

    resolved: dict[str, tuple[str, ...]] = field(default_factory=dict)
    """The IP addresses from the latest lookup of each seed's name."""
    ipv4_aliases: dict[Seed, frozenset[Seed]] = field(default_factory=dict)
    """On an IPv6-only node: each dual-stack seed's IPv4 addresses. One counts only while it replies."""
    own_names: dict[str, str] = field(default_factory=dict)
    """The names that resolve to a loopback address only on this machine, with their address elsewhere."""
    recent_addresses: dict[Seed, int] = field(default_factory=dict)
    """The addresses from recent lookups and inbound hellos, and when each was last seen."""
    connections: dict[Seed, SeedConnection] = field(default_factory=dict)
    """One entry for each address that this node polls."""
    candidates: frozenset[str] = frozenset()
    """On the proposer: the IDs of the nodes that have been ready to bootstrap since `stable_since_ms`."""
    stable_since_ms: int = 0
    proposal: BootstrapPlan | None = None
    """On the proposer: the plan for which it is collecting promises."""
    obstacle: str = ""
    """Why this node is not in a cluster yet."""
    logged_obstacle: str = ""
    """The last obstacle in the log. The next one is not logged before `next_log_ms`."""
    next_log_ms: int = 0


@dataclass(slots=True)
class ControllerState:
    """What the controller remembers from one reconciliation to the next."""

    plan: LayoutPlan = field(default_factory=LayoutPlan)
    """The latest plan, as CLUSTER INFO shows it."""
    last_observed: Inventory | None = None
    """The inventory from which the planner made `plan`. None if the plan has another origin."""
    step_due_ms: int = 0
    """The earliest time at which the planned step may be applied."""
    step_offset: int = 0
    """Our replication offset when that step was first planned."""
    detached: str = ""
    """The ID of the node that the step removes, once this node no longer needs it as a replica."""
    last_step: Step | None = None
    """The last step that this node applied. It may be retried at `retry_at_ms`."""
    retry_at_ms: int = 0
    backoff_ms: int = 0
    """The delay that follows the next attempt."""
    obstacle_due_ms: int = 0
    """When to log the plan's obstacle, or 0 if that is done."""
    warning: str = ""
    """The eviction warning of the current drain, if any."""
    is_exporting: bool = False
    """Whether a migration that the controller started is still running."""
    export_error: str = ""
    """Why the last such migration failed."""
    unknown_to: dict[str, int] = field(default_factory=dict)
    """When each member last replied that it does not know this node."""
    is_rejoining: bool = False
    """Whether this node was forgotten, and asks to be added again."""


class LayoutContext(FailoverContext):
    """The context of the protocols below, extended with the layout's own state."""

    def __init__(self, view: ClusterView, settings: ClusterSettings, rng: Random, dataset: Dataset) -> None:
        super().__init__(view, settings, rng, dataset)
        self.discovery = DiscoveryState()
        self.controller = ControllerState()
        self.is_new_member = len(view.nodes) == 1
        """Whether this node has yet to be ready in its cluster (see readiness.py)."""
        self.pending_layout: Layout | None = None
        """The changed `cluster-layout` with which this member has restarted, until it is in force."""
