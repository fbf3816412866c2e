"""One node of the cluster and its links, as this node sees them. Times use the machine's `now_ms`."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import field
from functools import cache

from shoal.cluster.bus.messages import NodeFlag
from shoal.cluster.slot_sets import NO_SLOTS, ranges_of
from shoal.cluster.slots import bitmap_to_slots
from shoal.cluster.state.client_addresses import NO_CLIENT_ADDRESS, ClientAddress
from shoal.cluster.state.desired_state import DesiredState
from shoal.cluster.state.fencing_table import FencingTable, Watermark
from shoal.cluster.state.former_addresses import FormerAddress
from shoal.cluster.state.layout_status import NodeStatus
from shoal.cluster.state.voter_list import VoterStatus
from shoal.support.lazy_dataclasses import dataclass


@dataclass(slots=True, eq=False)
class Link:
    """One connection on the cluster bus.

    The machine gives outbound links positive ids, and the driver gives inbound links negative ids. `node` is
    None while the peer of an inbound link is unknown. `sender_id` is the id in the peer's last header.
    `is_identified` is set once the peer can tell that an outbound link is ours (see `publishing.forward`).
    """

    id: int
    node: Node | None
    created_ms: int
    connected: bool = False
    sender_id: str = ""
    is_identified: bool = False
    has_input: bool = False
    pinged_ms: int = 0
    pings: int = 0
    pongs: int = 0
    """How many of the `pings` on an outbound link have been answered. A MEET counts as a ping."""
    sent_statuses: dict[int, tuple[object, int]] = field(default_factory=dict)
    """By module ID: the last status or change key sent on this link, and its time (see exchange.py)."""
    status: NodeStatus | None = None
    """The peer's status for the layout. It ends with this inbound link, because the peer may restart."""

    @property
    def is_outbound(self) -> bool:
        return self.id > 0


@dataclass(slots=True, eq=False, repr=False)
class Node:
    """A cluster member as this node sees it. Times use the machine's `now_ms`, and 0 means never.

    - A node in handshake has no role.
    - `shard_id` is empty until its first packet. If that has none, we pick one and set `has_made_up_shard`.
    - `zone` is its `availability-zone`. It is not saved, because Redis refuses a nodes.conf with that field.
    - `ip` and the ports are what other nodes use. Clients may get `client_address` (see addressing.py).
    - `ping_sent_ms` is 0 when no ping is pending.
    - `knows_us` is set once a packet on the node's own link has proved it (see `pings.repeat_meet`).
    - `resolved_ip` is the address that we last took from its hostname, at `resolved_ms`.
    - `former_address` is set with `noaddr` if lost nodes are replaced. `taken_by` is a new node
      that answers there (see vacancies.py).
    - `claimed_on` is the link on which it last claimed slots that were new to us, at `claimed_ms`. It is 0 if
      another node reported the claim.
    - `doubted_epoch` is its config epoch while it seems to have forgotten that, and `has_old_files` says that
      this is certain (see old_files.py).
    - `dropped_claim_ms` is when it last stopped claiming a slot that we have assigned to it.
    - `inbound_link` is the newest link that it has opened to us, or 0. Once closed, one in use replaces it.
    - `was_connected` is set once our link to its current address has been up. After that, `refused_ms` is the
      first refused connection since its last PONG.
    - `exits` counts its exits in a row since `first_exit_ms`, with only short runs between them.
      `returned_ms` is its first PONG after the last one.
    - `is_early` is set while it is failing only because it has exited (see fast_failover.py).
    - `allows_early_replacement` is what its last header said. Only Shoal nodes say so.
    - `lacks_link_proof` is set if its last header said that it proves no secret on the client port.
    - `has_lost_primary` is set while this replica reports its primary as failing.
    - `has_declared_own_failure` is set from its FAIL message about itself until its next PONG (see
      empty_restart.py).
    - `missed_ms` is how long this replica has been out of sync while its primary worked. `is_outdated` says
      that it has missed too much to take over. `tracks_data_age` says that the node tracks this for its
      peers.
    - `reports_sync` is set if its last ping said that it is in sync, or came from a server that cannot say.
    - `voted_for` is the replica that got our vote to replace it, at `voted_about_ms` in `voted_in_epoch`.
    - `voter_status` is its last report of who votes, and `has_witness_directive` whether it has
      `cluster-witness`.
    - `fencing_table` is its last report of the metadata that fences stale nodes. `supports_fencing` is set if
      its version has that.
    - `watermark` is its last report for the compaction of that table.
    """

    id: str
    created_ms: int = 0
    ip: str = ""
    tcp_port: int = 0
    tls_port: int = 0
    bus_port: int = 0
    hostname: str = ""
    human_name: str = ""
    shard_id: str = ""
    zone: str = ""
    client_address: ClientAddress = NO_CLIENT_ADDRESS

    is_myself: bool = False
    is_primary: bool = False
    is_replica: bool = False
    pfail: bool = False
    fail: bool = False
    handshake: bool = False
    noaddr: bool = False
    meet: bool = False
    migrate_to: bool = False
    nofailover: bool = False
    extensions_supported: bool = False
    has_our_extensions: bool = False
    has_made_up_shard: bool = False
    knows_us: bool = False
    light_header_publish: bool = False
    was_connected: bool = False
    is_in_restart_grace: bool = False
    allows_early_replacement: bool = False
    lacks_link_proof: bool = False
    has_lost_primary: bool = False
    has_declared_own_failure: bool = False
    is_outdated: bool = False
    reports_sync: bool = False
    tracks_data_age: bool = False
    has_witness_directive: bool = False
    supports_fencing: bool = False

    primary: Node | None = None
    replicas: list[Node] = field(default_factory=list)
    config_epoch: int = 0
    replication_offset: int = 0
    slot_bits: int = 0
    slot_count: int = 0
    bitmap: bytes = NO_SLOTS
    cached_ranges: tuple[tuple[int, int], ...] | None = None

    ping_sent_ms: int = 0
    pong_received_ms: int = 0
    data_received_ms: int = 0
    meet_sent_ms: int = 0
    dialed_ms: int = 0
    failed_at_ms: int = 0
    refused_ms: int = 0
    exits: int = 0
    first_exit_ms: int = 0
    returned_ms: int = 0
    voted_about_ms: int = 0
    voted_for: str = ""
    voted_in_epoch: int = 0
    orphaned_since_ms: int = 0
    dropped_claim_ms: int = 0
    awaited_reports: set[str] = field(default_factory=set)
    """The IDs of failed nodes that this peer only suspects. Our next gossip to it reports them."""
    fail_reports: dict[str, int] = field(default_factory=dict)
    link: Link | None = None
    inbound_link: int = 0
    claimed_on: int = 0
    claimed_ms: int = 0
    doubted_epoch: int = 0
    has_old_files: bool = False
    missed_ms: int = 0
    resolved_ip: str = ""
    resolved_ms: int = 0
    former_address: FormerAddress | None = None
    taken_by: str = ""
    voter_status: VoterStatus | None = None
    desired_state: DesiredState | None = None
    fencing_table: FencingTable | None = None
    watermark: Watermark | None = None

    def __repr__(self) -> str:
        return f"<Node {self.id} {self.ip}:{self.bus_port} {self.flags!r}>"

    @property
    def flags(self) -> NodeFlag:
        """The flags as the wire and `CLUSTER NODES` carry them."""
        return _to_flags(
            self.is_primary,
            self.is_replica,
            self.pfail,
            self.fail,
            self.is_myself,
            self.handshake,
            self.noaddr,
            self.meet,
            self.migrate_to,
            self.nofailover,
            self.extensions_supported,
            self.light_header_publish,
        )

    @property
    def owns_slots(self) -> bool:
        return self.is_primary and self.slot_count > 0

    @property
    def is_witness(self) -> bool:
        """Whether `cluster-witness` is in effect, so that the node votes but holds no data.

        The directive has no effect on a node that already has slots or a primary.
        """
        return self.has_witness_directive and self.is_primary and not self.slot_count

    @property
    def is_failing(self) -> bool:
        return self.fail or self.pfail

    @property
    def has_timed_out(self) -> bool:
        """Whether the node is failing, and its time for a quick restart is over."""
        return (self.fail or self.pfail) and not self.is_in_restart_grace

    @property
    def is_lost(self) -> bool:
        """Whether the node has timed out, and a quorum has marked it FAIL or it has lost its address."""
        return self.has_timed_out and (self.fail or self.noaddr)

    @property
    def runs_shoal(self) -> bool:
        """Whether its pings show that it runs Shoal 0.3 or later. They have no version, only this flag."""
        return self.tracks_data_age

    @property
    def is_other_server(self) -> bool:
        """Whether the flags in its pings show that it runs Redis, Valkey or a Shoal before 0.3."""
        return self.reports_sync and not self.runs_shoal

    @property
    def connected(self) -> bool:
        """Whether our outbound link to the node is up. Always true for `myself`."""
        return self.is_myself or (self.link is not None and self.link.connected)

    @property
    def is_working(self) -> bool:
        return self.connected and not self.is_failing

    @property
    def shard_primary(self) -> Node:
        """The primary of this node's shard: itself unless it follows one."""
        return self.primary if self.is_replica and self.primary is not None else self

    def is_in_shard_of(self, other: Node) -> bool:
        """Whether both nodes belong to one shard. A failover does not change this."""
        return self is other or (bool(self.shard_id) and self.shard_id == other.shard_id)

    def has_joined_after(self, lost: Node, myself: Node) -> bool:
        """Whether we have met this node since our start, and since we last heard from `lost`."""
        return self.created_ms > max(lost.data_received_ms, myself.created_ms)

    def slots(self) -> Iterator[int]:
        """The slots this node owns, ascending."""
        return bitmap_to_slots(self.bitmap)

    def slot_ranges(self) -> tuple[tuple[int, int], ...]:
        """The slots this node owns as inclusive ranges."""
        if self.cached_ranges is None:
            self.cached_ranges = ranges_of(self.slot_bits)
        return self.cached_ranges


@cache
def _to_flags(*bits: bool) -> NodeFlag:
    """Pack booleans into node flags.

    The lowest bit comes first. Cached, because each header and each gossip entry has flags.
    """
    return NodeFlag(sum(bit << position for position, bit in enumerate(bits)))
