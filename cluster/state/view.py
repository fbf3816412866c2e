"""One node's view of the cluster: the nodes, the slot owners and the epochs.

`ClusterView` is plain state. Its methods keep the parts consistent (a slot has one owner, a primary lists its
replicas) but make no decisions. Reports and routing read it, and only the state machine changes it. Slot sets
are integers (see slot_sets.py).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterator
from dataclasses import field
from functools import cache
from hashlib import sha256
from typing import Final, NamedTuple

from shoal.cluster.bus.messages import MessageType, NodeFlag
from shoal.cluster.quorum import is_joint_majority, majority
from shoal.cluster.slot_sets import (
    FEW_SLOTS,
    NO_SLOTS,
    bits_to_bitmap,
    ranges_of,
    slots_of,
    without,
)
from shoal.cluster.slots import SLOT_COUNT, bitmap_to_slots
from shoal.cluster.state.client_addresses import NO_CLIENT_ADDRESS, ClientAddress
from shoal.cluster.state.desired_state import DesiredState
from shoal.cluster.state.fencing_table import FencingTable, Watermark
from shoal.cluster.state.former_addresses import FormerAddress
from shoal.cluster.state.handoff_state import Handoff
from shoal.cluster.state.layout_status import NodeStatus
from shoal.cluster.state.variables import Variables
from shoal.cluster.state.voter_list import VoterStatus
from shoal.support.lazy_dataclasses import dataclass


@dataclass(slots=True, eq=False)
class Link:
    """One connection on the cluster bus.

    The machine gives outbound links positive ids, and the driver gives inbound links negative ids. `node` is
    None while the peer of an inbound link is unknown. `sender_id` is the id in the peer's last header.
    `is_identified` is set once the peer can tell that an outbound link is ours (see `machine._publish`).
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
    - `knows_us` is set once a packet on the node's own link has proved it (see `gossip.repeat_meet`).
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


class Roster(NamedTuple):
    """The members in the order of their IDs. Nodes with equal digests can name a member by its position."""

    members: tuple[Node, ...]
    digest: int


@dataclass(slots=True)
class Release:
    """A slot that SETSLOT NODE gives to `target`, once that has answered ping number `ping` on `link`."""

    target: Node
    until_ms: int
    link: Link | None = None
    ping: int = 0


@dataclass(slots=True, eq=False, repr=False)
class ClusterView(Variables):
    """The cluster as one node sees it. Epochs only grow, except in CLUSTER RESET HARD.

    `migrating` and `importing` map this shard's open slots to the node at the other end (see open_slots.py).
    Change them only through the methods.
    """

    myself: Final[Node]
    nodes: dict[str, Node] = field(default_factory=dict)
    failing: list[Node] = field(default_factory=list)
    """The nodes with PFAIL or FAIL, so that handling a packet needs no scan. `set_failure` maintains it."""
    cached_roster: Roster | None = None
    slot_owner: list[Node | None] = field(default_factory=lambda: [None] * SLOT_COUNT)
    assigned_bits: int = 0
    unclaimed_bits: int = 0
    """The assigned slots that their owner has stopped claiming. Any claim wins them."""
    migrating: dict[int, Node] = field(default_factory=dict)
    importing: dict[int, Node] = field(default_factory=dict)
    migrating_bits: int = 0
    importing_bits: int = 0
    releases: dict[int, Release] = field(default_factory=dict)
    changed_marks: set[int] = field(default_factory=set)
    handoffs: dict[str, Handoff] = field(default_factory=dict)
    """This shard's atomic slot migrations, by name (see handoffs.py)."""
    current_epoch: int = 0
    last_vote_epoch: int = 0
    state_ok: bool = False
    size: int = 0
    """The number of primaries with slots."""
    feigns_failure: bool = False
    """Set while this primary is *silent*: it answers no ping, so that a replica with data takes over."""
    refuses_psync: bool = False
    """Set while this primary is silent, and for a while after it has given up (see empty_restart.py)."""
    unix_offset_ms: int = 0
    """Unix time minus the machine's monotonic `now_ms`."""
    forgotten_until_ms: dict[str, int] = field(default_factory=dict)
    links: dict[int, Link] = field(default_factory=dict)
    messages_sent: Counter[MessageType] = field(default_factory=Counter)
    messages_received: Counter[MessageType] = field(default_factory=Counter)

    def __post_init__(self) -> None:
        self.nodes.setdefault(self.myself.id, self.myself)
        self.failing = [node for node in self.nodes.values() if node.is_failing]

    @property
    def is_self_managing(self) -> bool:
        """Whether the cluster maintains its numbers of shards and replicas by itself (see layout/)."""
        return self.desired_state is not None

    # Voters

    def votes(self, node: Node) -> bool:
        """Whether `node` counts in failure detection and elections."""
        if self.voters.is_primaries:
            return node.owns_slots
        return any(node.id in group if group else node.owns_slots for group in self.voters.groups)

    @property
    def voter_groups(self) -> list[frozenset[str]]:
        """The ids in each group of the voter list.

        There are two groups during joint consensus. An empty one in the list means the primaries with slots.
        """
        return [
            group or frozenset(node.id for node in self.nodes.values() if node.owns_slots)
            for group in self.voters.groups
        ]

    @property
    def voter_ids(self) -> frozenset[str]:
        """All voters, including any that we do not know."""
        return frozenset().union(*self.voter_groups)

    @property
    def reachable_voters(self) -> list[str]:
        return [node.id for node in self.nodes.values() if self.votes(node) and not node.is_failing]

    @property
    def quorum(self) -> int:
        """How many voters are a majority. While the voters change, this is only a lower bound."""
        if self.voters.is_primaries:
            return majority(self.size)
        return majority(max(len(group) or self.size for group in self.voters.groups))

    def is_majority(self, voters: Collection[str]) -> bool:
        """Whether these voters are a majority. A primary's vote still counts when it has lost its slots."""
        if self.voters.is_primaries:
            return len(voters) >= self.quorum
        return is_joint_majority(self.voter_groups, voters)

    def is_majority_where(self, condition: Callable[[Node], object]) -> bool:
        """Whether a majority of the voters meets the condition."""
        return self.is_majority([n.id for n in self.nodes.values() if self.votes(n) and condition(n)])

    def has_heard_from_majority(self) -> bool:
        """Whether a majority of the voters has sent a packet since this node started."""
        return self.is_majority_where(lambda node: node.is_myself or node.data_received_ms)

    # Nodes

    def stalled_nodes_of(self, primary: Node) -> frozenset[str]:
        """Return the IDs of the nodes that another primary reports as stalled. Empty without a layout."""
        link = self.links.get(primary.inbound_link)
        return frozenset(link.status.stalled.split() if link and link.status else ())

    def has_live_link(self, node: Node) -> bool:
        """Whether a link on which `node` has sent a packet is still open. A proxy may accept in its place."""
        return node.is_myself or node.inbound_link in self.links or bool(node.link and node.link.has_input)

    def is_address_reused(self, node: Node) -> bool:
        """Whether a new node has its hostname, if that was the node's alone, or else its address.

        That is the evidence that a failed node has lost its disk, and will not return.
        """
        namesakes = [n for n in self.nodes.values() if n.hostname == node.hostname and n is not node]
        if node.hostname and len(namesakes) <= 1:
            return any(other.has_joined_after(node, self.myself) for other in namesakes)
        return node.noaddr and bool(node.taken_by)

    def set_failure(self, node: Node, *, pfail: bool = False, fail: bool = False) -> None:
        """Set both failure flags of `node`."""
        assert not (pfail and fail), "FAIL replaces PFAIL"
        if node.is_failing:
            self.failing.remove(node)
        node.pfail = pfail
        node.fail = fail
        if node.is_failing:
            self.failing.append(node)

    def update_size(self) -> None:
        """Recompute `size`."""
        self.size = sum(node.owns_slots for node in self.nodes.values())

    def others(self) -> list[Node]:
        """Every node but myself."""
        return [node for node in self.nodes.values() if not node.is_myself]

    # Slots

    def assign(self, bits: int, node: Node) -> None:
        """Make `node` the owner of the slots in `bits`, taking them from their current owners."""
        self.unassign(without(bits, node.slot_bits))
        node.slot_bits |= bits
        self.assigned_bits |= bits
        self._mark_owner(bits, node)
        self._refresh(node)

    def unassign(self, bits: int) -> None:
        """Leave the slots in `bits` without an owner."""
        bits &= self.assigned_bits
        if not bits:
            return
        for node in self.nodes.values():
            if node.slot_bits & bits:
                node.slot_bits = without(node.slot_bits, bits)
                self._refresh(node)
        self.assigned_bits ^= bits
        self._mark_owner(bits, None)

    def _mark_owner(self, bits: int, node: Node | None) -> None:
        self.unclaimed_bits = without(self.unclaimed_bits, bits)
        if bits.bit_count() <= FEW_SLOTS:
            for slot in slots_of(bits):
                self.slot_owner[slot] = node
        else:
            for first, last in ranges_of(bits):
                self.slot_owner[first : last + 1] = [node] * (last + 1 - first)

    def _refresh(self, node: Node) -> None:
        """Recompute what is derived from a node's `slot_bits`."""
        node.bitmap = bits_to_bitmap(node.slot_bits)
        node.cached_ranges = None
        self.size -= node.owns_slots
        node.slot_count = node.slot_bits.bit_count()
        self.size += node.owns_slots

    # Open slots

    def mark_migrating(self, slot: int, target: Node | None) -> None:
        """Mark a slot as migrating to `target`. None removes the mark."""
        self.migrating_bits = self._mark(self.migrating, self.migrating_bits, slot, target)

    def mark_importing(self, slot: int, source: Node | None) -> None:
        """Mark a slot as importing from `source`. None removes the mark."""
        self.importing_bits = self._mark(self.importing, self.importing_bits, slot, source)

    def _mark(self, marks: dict[int, Node], bits: int, slot: int, peer: Node | None) -> int:
        """Set or remove one mark, and return the updated slot set."""
        if marks.get(slot) is not peer:
            self.changed_marks.add(slot)
        if peer is None:
            marks.pop(slot, None)
            return without(bits, 1 << slot)
        marks[slot] = peer
        return bits | 1 << slot

    def close_slot(self, slot: int) -> None:
        """Remove both marks."""
        self.mark_migrating(slot, None)
        self.mark_importing(slot, None)

    def close_all_slots(self) -> None:
        """Remove all marks."""
        for slot in [*self.migrating, *self.importing]:
            self.close_slot(slot)

    # Roles

    def make_primary(self, node: Node) -> None:
        """Make `node` a primary and detach it from its old primary.

        A promoted replica comes from a shard that had replicas, so it is a target for replica migration
        (`migrate_to`). `myself` gets that flag only once it has a replica of its own.
        """
        node.migrate_to = node.migrate_to or (node.primary is not None and not node.is_myself)
        self._detach(node)
        node.is_replica = False
        node.is_primary = True
        self.update_size()

    def make_replica(self, node: Node, primary: Node) -> None:
        """Make `node` a replica of `primary`. The caller must have unassigned its slots."""
        self._detach(node)
        self.size -= node.owns_slots
        node.is_primary = False
        node.is_replica = True
        node.primary = primary
        primary.replicas.append(node)
        primary.migrate_to = True

    def _detach(self, node: Node) -> None:
        if node.primary is not None:
            node.primary.replicas.remove(node)
            node.primary = None

    # Members

    def roster(self) -> Roster:
        if self.cached_roster is None:
            ids = sorted(node.id for node in self.nodes.values() if not node.handshake)
            digest = int.from_bytes(sha256("".join(ids).encode()).digest()[:8])
            self.cached_roster = Roster(tuple(self.nodes[each] for each in ids), digest)
        return self.cached_roster

    def add(self, node: Node) -> None:
        self.cached_roster = None
        self.nodes[node.id] = node

    def rename(self, node: Node, new_id: str) -> None:
        """Change a node's id, after a handshake or a hard reset."""
        del self.nodes[node.id]
        node.id = new_id
        self.add(node)

    def remove(self, node: Node) -> None:
        """Remove `node` with its slots and its failure reports. The caller closes its links."""
        assert node is not self.myself, "a node never forgets itself"
        self.unassign(node.slot_bits)
        del self.nodes[node.id]
        self.cached_roster = None
        if node.is_failing:
            self.failing.remove(node)
        for replica in node.replicas:
            replica.primary = None
        node.replicas.clear()
        self._detach(node)
        for other in self.nodes.values():
            other.fail_reports.pop(node.id, None)
        for marks, mark in ((self.migrating, self.mark_migrating), (self.importing, self.mark_importing)):
            for slot in [slot for slot, peer in marks.items() if peer is node]:
                mark(slot, None)
        self.update_size()

    # Time

    def unix_ms(self, monotonic_ms: int) -> int:
        """Convert a monotonic time to Unix time. 0 still means never."""
        return monotonic_ms + self.unix_offset_ms if monotonic_ms else 0
