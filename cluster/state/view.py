"""One node's *view* of the cluster: the nodes, the slot owners and the epochs.

`ClusterView` is plain state. Its methods keep the parts consistent (a slot has one owner, a primary lists its
replicas) but make no decisions. Reports and routing read it, and only the state machine changes it. Slot sets
are integers (see slot_sets.py).
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable, Collection, Iterable
from dataclasses import field
from hashlib import sha256
from typing import Final, NamedTuple

from shoal.cluster.bus.messages import MessageType
from shoal.cluster.quorum import is_joint_majority, majority
from shoal.cluster.slot_sets import FEW_SLOTS, bits_to_bitmap, ranges_of, slots_of, without
from shoal.cluster.slots import SLOT_COUNT
from shoal.cluster.state.handoff_state import DELETING, Handoff
from shoal.cluster.state.node import Link, Node
from shoal.cluster.state.shard_records import ShardRecord
from shoal.cluster.state.variables import Variables
from shoal.support.lazy_dataclasses import dataclass

MAX_FORGOTTEN_NODES = 32


class Roster(NamedTuple):
    """The members in the order of their IDs. Nodes with equal digests can name a member by its position."""

    members: tuple[Node, ...]
    digest: int


class UnsupportedNode(NamedTuple):
    """A node whose release is too old to share a cluster with this one."""

    address: str
    heard_ms: int


@dataclass(slots=True)
class Release:
    """A slot that SETSLOT NODE gives away, once its target has had the chance to claim it."""

    target: Node
    until_ms: int
    """When the request fails without an answer."""
    link: Link | None = None
    """The link on which we have pinged the target."""
    ping: int = 0
    """The number of that ping on the link. The answer to an earlier one does not count."""


@dataclass(slots=True, eq=False, repr=False)
class ClusterView(Variables):
    """The cluster as one node sees it. Epochs only grow, except in CLUSTER RESET HARD."""

    myself: Final[Node]
    nodes: dict[str, Node] = field(default_factory=dict)
    """By ID, including `myself` and the nodes in handshake."""
    failing: list[Node] = field(default_factory=list)
    """The nodes with PFAIL or FAIL, so that handling a packet needs no scan. `set_failure` maintains it."""
    cached_roster: Roster | None = None
    cached_others: tuple[Node, ...] | None = None
    slot_owner: list[Node | None] = field(default_factory=lambda: [None] * SLOT_COUNT)
    """By slot number, for routing. It always agrees with the nodes' `slot_bits`."""
    assigned_bits: int = 0
    """The slots that have an owner."""
    unclaimed_bits: int = 0
    """The assigned slots that their owner has stopped claiming. Any claim wins them."""
    migrating: dict[int, Node] = field(default_factory=dict)
    """The target of each slot that this shard is moving key by key. Change it with `mark_migrating`."""
    importing: dict[int, Node] = field(default_factory=dict)
    """The source of each slot that it is receiving that way. Change it with `mark_importing`."""
    migrating_bits: int = 0
    """The keys of `migrating`, as a bit set."""
    importing_bits: int = 0
    """The keys of `importing`, as a bit set."""
    releases: dict[int, Release] = field(default_factory=dict)
    """The SETSLOT NODE commands that wait for their target, by slot."""
    changed_marks: set[int] = field(default_factory=set)
    """The slots whose MIGRATING or IMPORTING state has yet to be sent to our replicas."""
    handoffs: dict[str, Handoff] = field(default_factory=dict)
    """This shard's atomic slot migrations, by name (see handoffs.py)."""
    records: dict[str, ShardRecord] = field(default_factory=dict)
    """The newest record of each shard, by the shard's ID (see health/records.py)."""
    election_epochs: dict[str, int] = field(default_factory=dict)
    """By shard ID: the greatest epoch in which one of its nodes may have got votes, beyond its record's."""
    current_epoch: int = 0
    """The greatest epoch that we know of."""
    last_vote_epoch: int = 0
    """The last epoch in which we have voted, or run for election."""
    state_ok: bool = False
    """The `cluster_state` of CLUSTER INFO."""
    size: int = 0
    """The number of primaries with slots."""
    feigns_failure: bool = False
    """Whether this primary has restarted with no or old data, and ignores pings so that it is replaced.

    Only membership/feigning.py sets it.
    """
    refuses_psync: bool = False
    """Whether a sync from us could wipe the last copy: while we feign failure, and for a while afterwards."""
    unix_offset_ms: int = 0
    """Unix time minus the machine's monotonic `now_ms`."""
    forgotten_until_ms: dict[str, int] = field(default_factory=dict)
    """The ban list of CLUSTER FORGET: until when gossip may not add each node again."""
    forgotten_nodes: deque[Node] = field(default_factory=lambda: deque(maxlen=MAX_FORGOTTEN_NODES))
    """The latest forgotten nodes, oldest first. An interrupted removal needs their addresses."""
    former_cluster: ClusterView | None = None
    """On a removed node: the cluster to which it redirects clients (see membership/removal.py)."""
    unsupported: dict[str, UnsupportedNode] = field(default_factory=dict)
    """By ID: the nodes whose packets we have refused lately (see membership/unsupported.py)."""
    links: dict[int, Link] = field(default_factory=dict)
    """All links in both directions, by ID."""
    messages_sent: Counter[MessageType] = field(default_factory=Counter)
    messages_received: Counter[MessageType] = field(default_factory=Counter)

    def __post_init__(self) -> None:
        self.nodes.setdefault(self.myself.id, self.myself)
        self.failing = [node for node in self.nodes.values() if node.is_failing]

    @property
    def is_self_managing(self) -> bool:
        """Whether the cluster maintains its numbers of shards and replicas by itself (see layout/)."""
        return self.desired_state is not None

    @property
    def acts_as_primary(self) -> bool:
        """Whether this node is a primary, and is not waiting for a replica to replace it."""
        return self.myself.is_primary and not self.feigns_failure

    @property
    def may_manage_cluster(self) -> bool:
        """Whether the cluster is self-managing, and this node can exchange the messages to take part."""
        return self.is_self_managing and not self.feigns_failure

    # Handoffs

    def doubt(self, handoffs: Iterable[Handoff]) -> None:
        """Mark these handoffs as possibly outdated."""
        self.doubted_handoffs |= {handoff.name for handoff in handoffs}

    def withholds(self, handoff: Handoff) -> bool:
        """Whether this primary keeps a handoff from its replicas, because it is doubted and deletes keys."""
        return self.myself.is_primary and handoff.name in self.doubted_handoffs and handoff.stage in DELETING

    @property
    def withheld_handoffs(self) -> tuple[Handoff, ...]:
        return tuple(filter(self.withholds, self.handoffs.values()))

    @property
    def replicated_handoffs(self) -> tuple[Handoff, ...]:
        """The handoffs that go to the replicas, in the stream or in a snapshot."""
        return tuple(handoff for handoff in self.handoffs.values() if not self.withholds(handoff))

    # Voters

    def votes(self, node: Node) -> bool:
        """Whether `node` counts in failure detection and elections."""
        for group in self.voters.groups:
            is_in_group = node.id in group if group else node.owns_slots
            if is_in_group:
                return True
        return False

    @property
    def voter_groups(self) -> list[frozenset[str]]:
        """The ids in each group of the voter list.

        There are two groups during joint consensus. An empty one in the list means the primaries with slots.
        """
        if all(self.voters.groups):
            return list(self.voters.groups)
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
        return self.is_majority_where(lambda node: node.is_myself or node.contact.data_received_ms)

    # Nodes

    def stalled_nodes_of(self, primary: Node) -> frozenset[str]:
        """Return the IDs of the nodes that another primary reports as stalled. Empty without a layout."""
        link = self.links.get(primary.connection.inbound_link)
        return frozenset(link.status.stalled.split() if link and link.status else ())

    def links_with(self, node: Node) -> list[Link]:
        """Return our link to `node` and its link to us, as far as they exist."""
        links = node.link, self.links.get(node.connection.inbound_link)
        return [link for link in links if link is not None]

    def has_live_link(self, node: Node) -> bool:
        """Whether a link on which `node` has sent a packet is still open. A proxy may accept in its place."""
        return (
            node.is_myself
            or node.connection.inbound_link in self.links
            or bool(node.link and node.link.has_input)
        )

    def is_address_reused(self, node: Node) -> bool:
        """Whether a new node has its hostname, if that was the node's alone, or else its address.

        That is the evidence that a failed node has lost its disk, and will not return.
        """
        namesakes = [n for n in self.nodes.values() if n.hostname == node.hostname and n is not node]
        if node.hostname and len(namesakes) <= 1:
            return any(other.has_joined_after(node, self.myself) for other in namesakes)
        return node.noaddr and node.connection.taken_by is not None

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

    def others(self) -> tuple[Node, ...]:
        """Every node but myself. The caller may add and remove nodes while it iterates."""
        if self.cached_others is None:
            self.cached_others = tuple([node for node in self.nodes.values() if not node.is_myself])
        return self.cached_others

    # Slots

    def assign(self, bits: int, node: Node) -> None:
        """Make `node` the owner of the slots in `bits`, taking them from their current owners."""
        self.former_cluster = None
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
        """Return the members in a fixed order, by which pings list the time of each one's last PONG."""
        if self.cached_roster is None:
            ids = sorted(node.id for node in self.nodes.values() if not node.handshake)
            digest = int.from_bytes(sha256("".join(ids).encode()).digest()[:8])
            self.cached_roster = Roster(tuple(self.nodes[each] for each in ids), digest)
        return self.cached_roster

    def add(self, node: Node) -> None:
        self.former_cluster = None
        self.cached_roster = None
        self.cached_others = None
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
        self.cached_others = None
        if node.is_failing:
            self.failing.remove(node)
        for replica in node.replicas:
            replica.primary = None
        node.replicas.clear()
        self._detach(node)
        for other in self.nodes.values():
            other.failure.keep_reports_of(self.nodes)
        for marks, mark in ((self.migrating, self.mark_migrating), (self.importing, self.mark_importing)):
            for slot in [slot for slot, peer in marks.items() if peer is node]:
                mark(slot, None)
        self.update_size()

    # Time

    def unix_ms(self, monotonic_ms: int) -> int:
        """Convert a monotonic time to Unix time. 0 still means never."""
        return monotonic_ms + self.unix_offset_ms if monotonic_ms else 0
