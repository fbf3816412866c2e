"""The cluster's settings, and the interface through which the state machine reads the dataset."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple, Protocol

from shoal.cluster.state.client_addresses import NO_CLIENT_ADDRESS, ClientAddress
from shoal.cluster.state.drain_records import Drain
from shoal.cluster.state.positions import Segment, StreamPosition
from shoal.support.lazy_dataclasses import dataclass

DEFAULT_PRIORITY = 100
"""The default of `replica-priority`."""
IF_GONE = (
    "If the absent nodes are gone for good, give up their data with"
    " shoal fix --fix-with-unreachable-primaries"
)
"""The advice for a layout that waits for lost nodes."""
MAX_BUSY_SECONDS = 30.0
DEFAULT_VALIDITY_FACTOR = 10
MINIMUM_VOTE_WAIT_MS = 2000
MAX_LAYOUT_NODES = 250
"""A bootstrap plan names all nodes, and must fit in a packet from an unknown peer."""


class Layout(NamedTuple):
    """How many shards a cluster is to have, and how many replicas in each."""

    shards: int
    replicas: int

    @property
    def nodes(self) -> int:
        return self.shards * (1 + self.replicas)

    def checked(self) -> Layout:
        """Return the layout, or raise ValueError."""
        if self.shards < 1 or self.replicas < 0 or self.nodes > MAX_LAYOUT_NODES:
            raise ValueError(f"a layout needs at least 1 shard, and at most {MAX_LAYOUT_NODES} nodes in all")
        return self

    def __str__(self) -> str:
        return f"{self.shards} {self.replicas}"


class Seed(NamedTuple):
    """A name or an IP address at which other nodes may be found, with their bus port."""

    host: str
    bus_port: int


@dataclass(slots=True)
class ClusterSettings:
    """The directives that the machine uses. After changing one, step `SettingsChanged`.

    The ports are the advertised ones: an announced port has already replaced the listening port.
    """

    node_timeout_ms: int = 15000
    require_full_coverage: bool = True
    replica_validity_factor: int = 10
    replica_no_failover: bool = False
    replica_priority: int = 100
    replica_announced: bool = True
    sentinel_port: int = 0
    fast_failover: str = "auto"
    has_aof: bool = False
    has_persistence: bool = True
    """Whether this node has save rules or an AOF."""
    durable_replicas: int = 0
    replicas_vote: bool = False
    witness: bool = False
    single_shard: bool = False
    sentinel_name: str = "mymaster"
    databases: int = 1
    migration_barrier: int = 1
    allow_replica_migration: bool = True
    allow_reads_when_down: bool = False
    allow_pubsubshard_when_down: bool = True
    manual_failover_timeout_ms: int = 5000
    blacklist_ttl_s: int = 60
    ping_interval_ms: int = 0
    repl_ping_replica_period_s: int = 10
    listens_on_ipv4: bool = True
    announce_ip: str = ""
    announce_hostname: str = ""
    announce_human_name: str = ""
    client_address: ClientAddress = NO_CLIENT_ADDRESS
    availability_zone: str = ""
    has_secret: bool = False
    resolve_hostnames: bool = False
    seeds: tuple[Seed, ...] = ()
    layout: Layout | None = None
    """This node's directive. The layout in force is in `ClusterView.desired_state`."""
    layout_paused: bool = False
    allows_data_loss: bool = False
    awaits_shared_state: bool = False
    """Whether this node has yet to catch up with the cluster's users, functions and directives.

    This is no directive. The server keeps it current.
    """
    shared_state_digest: str = ""
    """A digest of those that it has saved, or "" without `cluster-shared-state`. No directive either."""
    tcp_port: int = 0
    tls_port: int = 0
    bus_port: int = 0
    tls_cluster: bool = False
    tls_replication: bool = False

    @property
    def vote_wait_ms(self) -> int:
        """How long a candidate waits for votes. Its attempts are twice this far apart."""
        return max(2 * self.node_timeout_ms, MINIMUM_VOTE_WAIT_MS)

    @property
    def runs_layout_controller(self) -> bool:
        """Whether this node runs the layout controller."""
        return self.layout is not None

    @property
    def replaces_lost_nodes(self) -> bool:
        """Whether an empty node at a lost node's address is invited to replace it. A layout uses spares."""
        return self.single_shard and not self.runs_layout_controller

    @property
    def allows_early_replacement(self) -> bool:
        """Whether a replica may replace this node as soon as it has exited, without the node timeout.

        With `auto`, not if its AOF may have acknowledged writes that no replica has.
        """
        if self.fast_failover == "auto":
            return not self.has_aof or self.durable_replicas > 0
        return self.fast_failover == "yes"


def max_busy_seconds(settings: ClusterSettings) -> float:
    """Return how long a node may be busy before it counts as hung."""
    factor = settings.replica_validity_factor or DEFAULT_VALIDITY_FACTOR
    return min((factor - 1) * settings.node_timeout_ms / 1000, MAX_BUSY_SECONDS)


class Dataset(Protocol):
    """The facts about stored data that cluster decisions depend on. Read-only."""

    def count_keys_in_slot(self, slot: int) -> int:
        """How many keys of `slot` this node holds."""
        ...

    def is_empty(self) -> bool:
        """Whether this node holds no key at all."""
        ...

    def sizes(self) -> tuple[int, int]:
        """The bytes of the data, and those above which keys are evicted, or else 0."""
        ...

    def has_definitions(self) -> bool:
        """Whether this node holds something else that a full sync replaces, such as functions."""
        ...

    def has_had_writes(self) -> bool:
        """Whether the ancestry has any write. That of a node which has lost its files has none."""
        ...

    def has_compared(self, replica_id: str) -> bool:
        """Whether a refused PSYNC has shown this replica's position, so that `is_behind` is exact."""
        ...

    def is_behind(self, replica_id: str, offset: int) -> bool:
        """Whether the loaded files are older than the data of a replica that reports this offset."""
        ...

    def ancestry(self) -> str:
        """The replication IDs and offsets of the writes that this node has, as text."""
        ...

    def segments(self) -> Sequence[Segment]:
        """The ancestry, with the oldest replication ID first."""
        ...

    def saved_segments(self) -> Sequence[Segment]:
        """The ancestry of the snapshot that a restart would load. It is empty if there is none."""
        ...

    def is_snapshot_incidental(self) -> bool:
        """Whether no client or rule has asked for the newest snapshot. Only a primary would load it."""
        ...

    def position(self) -> StreamPosition:
        """The end of the replication stream, without the pings that this node has last added to it."""
        ...

    def may_discard(self, drain: Drain) -> bool:
        """Whether the drained primary had all writes of this node, or `PrepareDiscard` has finished."""
        ...
