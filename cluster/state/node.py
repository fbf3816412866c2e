"""One node of the cluster and its links, as this node sees them. Times use the machine's `now_ms`."""

from __future__ import annotations

from collections.abc import Iterator
from copy import copy
from dataclasses import field
from functools import cache

from shoal.cluster.bus.messages import MessageFlag, NodeFlag
from shoal.cluster.bus.versions import Version
from shoal.cluster.slot_sets import NO_SLOTS, ranges_of
from shoal.cluster.slots import bitmap_to_slots
from shoal.cluster.state.client_addresses import NO_CLIENT_ADDRESS, ClientAddress
from shoal.cluster.state.desired_state import DesiredState
from shoal.cluster.state.fencing_table import FencingTable, Watermark
from shoal.cluster.state.layout_status import NodeStatus
from shoal.cluster.state.peer_state import Claims, Connection, Contact, DataAge, Failure, Vote
from shoal.cluster.state.voter_list import VoterStatus
from shoal.support.lazy_dataclasses import dataclass


@dataclass(slots=True, eq=False)
class Link:
    """One connection on the cluster bus."""

    id: int
    """Positive for an outbound link, which the machine numbers. The driver counts inbound ones downwards."""
    node: Node | None
    """The peer. None while it is unknown, and on a link for discovery or invitations."""
    created_ms: int
    connected: bool = False
    """False while an outbound connection is being opened."""
    sender_id: str = ""
    """On an inbound link: the ID in the peer's last header, even if we do not know that node."""
    is_identified: bool = False
    """Whether the peer can tell that this outbound link is ours, even from a light header."""
    has_input: bool = False
    """Whether any packet has arrived. A proxy may accept a connection for a node that is down."""
    peer_knows_us: bool = False
    """Whether a ping on it has shown that we are in the peer's view (see cluster_state.py)."""
    pinged_ms: int = 0
    """The time of its last PING, which is ours on an outbound link and the peer's on an inbound one."""
    pings: int = 0
    """How many PINGs and MEETs we have sent on it."""
    pongs: int = 0
    """How many of the `pings` on an outbound link have been answered."""
    sent_statuses: dict[int, tuple[object, int]] = field(default_factory=dict)
    """By module ID: the last status or change key sent on this link, and its time (see exchange.py)."""
    sent_claims: bytes = b""
    """The claims of other nodes that we need not repeat on it (see voters/absent_owners.py)."""
    status: NodeStatus | None = None
    """The peer's status for the layout. It ends with this inbound link, because the peer may restart."""

    @property
    def is_outbound(self) -> bool:
        return self.id > 0

    @property
    def has_all_replies(self) -> bool:
        """Whether this is our own link, and the peer has answered each ping that we have sent on it."""
        return self.is_outbound and self.pongs >= self.pings

    def answers_ping_after(self, time_ms: int) -> bool:
        """Whether the latest reply on this link was certainly sent after `time_ms`."""
        return self.has_all_replies and self.pinged_ms > time_ms


@dataclass(slots=True, eq=False, repr=False)
class Node:
    """A cluster member as this node sees it. For the records of single protocols, see peer_state.py."""

    # Identity and addresses

    id: str
    """Random until the handshake is complete."""
    created_ms: int = 0
    """When we added the node to our view, or loaded it from nodes.conf."""
    ip: str = ""
    """This and the ports are what other nodes use. Empty if unknown."""
    tcp_port: int = 0
    tls_port: int = 0
    bus_port: int = 0
    hostname: str = ""
    """The node's `cluster-announce-hostname`."""
    human_name: str = ""
    """The node's `cluster-announce-human-nodename`."""
    shard_id: str = ""
    """Empty until its first ping."""
    has_made_up_shard: bool = False
    """Whether we have picked or inferred `shard_id` ourselves, because its pings have none."""
    zone: str = ""
    """The node's `availability-zone`. It is not saved, because Redis refuses that in nodes.conf."""
    client_address: ClientAddress = NO_CLIENT_ADDRESS
    """What clients may get instead of `ip` and the ports (see addressing.py)."""

    # The flags of Redis

    is_myself: bool = False
    is_primary: bool = False
    is_replica: bool = False
    pfail: bool = False
    """Whether we suspect it. Change this and `fail` only through `ClusterView.set_failure`."""
    fail: bool = False
    """Whether a quorum has found it unreachable, or it has said so itself. Never set with `pfail`."""
    handshake: bool = False
    """Whether we have yet to learn its ID. It has no role until then."""
    noaddr: bool = False
    """Whether its address is unknown, usually because another node answers there."""
    migrate_to: bool = False
    """Whether this primary has had replicas, so that replica migration may give it another."""
    nofailover: bool = False
    """Whether it has `cluster-replica-no-failover`."""

    # Replication

    primary: Node | None = None
    """None for a primary, and for a replica whose primary we do not know."""
    replicas: list[Node] = field(default_factory=list)
    """Exactly the nodes whose `primary` is this one."""
    replication_offset: int = 0
    """The offset in its latest header."""
    data_age: DataAge = field(default_factory=DataAge)
    is_volatile: bool = False
    """Whether it has no data files, and would restart empty (see volatile_nodes.py)."""
    orphaned_since_ms: int | None = None
    """When this primary lost its last replica, while it has none."""
    last_vote: Vote | None = None
    """Our last vote to replace this primary."""

    # Slots

    config_epoch: int = 0
    """The version of its claim. Of two claims to a slot, the one with the greater epoch wins."""
    slot_bits: int = 0
    """The node's slots, as a bit set. `ClusterView` changes them, and derives the next three fields."""
    slot_count: int = 0
    bitmap: bytes = NO_SLOTS
    cached_ranges: tuple[tuple[int, int], ...] | None = None
    claims: Claims = field(default_factory=Claims)
    awaits_first_slots: bool = False
    """Whether its last ping showed a primary without slots (see voters/absent_owners.py)."""

    # Links, pings and failure detection

    link: Link | None = None
    """Our outbound link to it, even while that is being opened."""
    connection: Connection = field(default_factory=Connection)
    contact: Contact = field(default_factory=Contact)
    failure: Failure = field(default_factory=Failure)

    # What it has last sent in Shoal's own messages

    voter_status: VoterStatus | None = None
    """The node's list of the voters."""
    has_witness_directive: bool = False
    """Whether it has `cluster-witness`."""
    desired_state: DesiredState | None = None
    """The node's version of the cluster's layout."""
    fencing_table: FencingTable | None = None
    """The copy that it has saved."""
    watermark: Watermark | None = None
    """The epoch below which it lets the fencing table be compacted."""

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
            self.connection.meet,
            self.migrate_to,
            self.nofailover,
            self.contact.extensions_supported,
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
        return (self.fail or self.pfail) and not self.failure.is_in_restart_grace

    @property
    def is_lost(self) -> bool:
        """Whether the node has timed out, and a quorum has marked it FAIL or it has lost its address."""
        return self.has_timed_out and (self.fail or self.noaddr)

    @property
    def runs_shoal(self) -> bool:
        """Whether it is known to run Shoal."""
        return self.contact.version >= Version.SHARD_RECORDS

    @property
    def is_other_server(self) -> bool:
        """Whether it runs Redis or Valkey."""
        return self.contact.version is Version.FOREIGN

    @property
    def light_header_publish(self) -> bool:
        """Whether it accepts Pub/Sub messages with Valkey's light header."""
        header = self.contact.header
        return self.is_myself if header is None else NodeFlag.LIGHT_HEADER_PUBLISH in header.flags

    @property
    def allows_early_replacement(self) -> bool:
        """Whether its last header allowed a failover as soon as it exits. Only Shoal nodes say so."""
        header = self.contact.header
        return header is not None and MessageFlag.REPLACE_EARLY in header.message_flags

    @property
    def has_resumed(self) -> bool:
        """Whether we have heard that it is back from a clean stop, and its last header still said so."""
        header = self.contact.header
        if self.failure.resumed_ms is None or header is None:
            return False
        return MessageFlag.RESUMED in header.message_flags

    @property
    def connected(self) -> bool:
        """Whether our outbound link to the node is up. Always true for `myself`."""
        return self.is_myself or (self.link is not None and self.link.connected)

    @property
    def is_working(self) -> bool:
        """Whether we have a link to the node, and have flagged it neither PFAIL nor FAIL."""
        return not (self.fail or self.pfail) and self.connected

    @property
    def shard_primary(self) -> Node:
        """The primary of this node's shard: itself unless it follows one."""
        return self.primary if self.is_replica and self.primary is not None else self

    def copy(self) -> Node:
        """Return a shallow copy that has records of its own."""
        duplicate = copy(self)
        duplicate.connection = copy(self.connection)
        duplicate.contact = copy(self.contact)
        duplicate.failure = copy(self.failure)
        duplicate.data_age = copy(self.data_age)
        duplicate.claims = copy(self.claims)
        return duplicate

    def is_in_shard_of(self, other: Node) -> bool:
        """Whether both nodes belong to one shard. A failover does not change this."""
        return self is other or (bool(self.shard_id) and self.shard_id == other.shard_id)

    def has_joined_after(self, lost: Node, myself: Node) -> bool:
        """Whether we have met this node since our start, and since we last heard from `lost`."""
        return self.created_ms > max(lost.contact.data_received_ms, myself.created_ms)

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
