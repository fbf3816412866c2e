"""Each node's view of the cluster, parsed from CLUSTER NODES, and all views combined. No I/O.

Source: Redis documentation, CLUSTER NODES, "Serialization format".
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import lru_cache
from itertools import chain

from shoal.cli.errors import CliError
from shoal.cli.network.addresses import BUS_PORT_OFFSET, Address
from shoal.cluster.slot_sets import ALL_SLOTS, ranges_of, ranges_to_bits
from shoal.cluster.slots import SLOT_COUNT

SlotRange = tuple[int, int]

_CACHED_LINES = 1024
_NODE_ID_LENGTH = 40
_ID_CHARACTERS = frozenset("0123456789abcdefghijklmnopqrstuvwxyz")
_INTERNAL_NAME = re.compile(r"(?P<id>\w+)=(?P<host>[\w.-]+)@(?P<port>[0-9]{1,5})")
_ADDRESS_IN_TEXT = re.compile(r"(?:\[[0-9a-f:]+\]|\b[0-9.]{7,15}):[0-9]+")


class TopologyError(CliError):
    """A server's description of the cluster is invalid."""


@dataclass(frozen=True, slots=True)
class NodeEntry:
    """One line of CLUSTER NODES.

    `migrating` has (slot, target id) pairs and `importing` (slot, source id) pairs. Only the `myself` line
    has them.
    """

    id: str
    host: str
    port: int
    bus_port: int
    flags: frozenset[str]
    primary_id: str | None
    config_epoch: int
    connected: bool
    ranges: tuple[SlotRange, ...] = ()
    migrating: tuple[tuple[int, str], ...] = ()
    importing: tuple[tuple[int, str], ...] = ()
    ping_sent_ms: int = field(default=0, compare=False)
    """The Unix time of the ping that the node has not answered yet, or 0."""
    hostname: str = ""
    internal_name: Address | None = field(default=None, compare=False)
    """The host name and port in the nodes' own network, if the tool is outside it. It cannot be dialed."""

    @property
    def name(self) -> str:
        """The announced host name, such as that of a Compose service. It is empty if there is none."""
        return self.internal_name.host if self.internal_name else self.hostname

    def has_name(self, text: str) -> bool:
        """Whether `text` is the host name, or the internal one with its port."""
        if self.internal_name and text == str(self.internal_name):
            return True
        return bool(text) and text == self.name

    @property
    def address(self) -> Address:
        """The IP and port as listed. The tool may have to dial another address (see endpoints.py)."""
        return Address(self.host, self.port)

    @property
    def listed_addresses(self) -> list[Address]:
        """The addresses with the node's IP and with its host name, as far as it has them."""
        return [Address(host, self.port) for host in (self.host, self.hostname) if host]

    @property
    def is_healthy_peer(self) -> bool:
        """Whether the viewer is connected to this node, and does not suspect it."""
        return self.connected and self.is_addressable and not self.flags & {"fail", "fail?"}

    @property
    def is_primary(self) -> bool:
        return "master" in self.flags

    @property
    def is_myself(self) -> bool:
        return "myself" in self.flags

    @property
    def slot_bits(self) -> int:
        """The slots as a slot set."""
        return ranges_to_bits(self.ranges)

    @property
    def is_addressable(self) -> bool:
        """Whether the node has an address and has completed its handshake."""
        return not self.flags & {"noaddr", "handshake"} and self.port > 0


def parse_cluster_nodes(text: str) -> list[NodeEntry]:
    """The lines of a CLUSTER NODES reply. Raises TopologyError unless exactly one is `myself`."""
    entries = [parse_node_line(line) for line in text.split("\n") if line.strip()]
    if sum(entry.is_myself for entry in entries) != 1:
        raise TopologyError("the server's CLUSTER NODES does not name the server itself")
    return entries


def is_outside_any_cluster(view: Iterable[NodeEntry]) -> bool:
    """Whether a node has neither slots nor peers, as after its removal or the loss of its disk."""
    known = [entry for entry in view if "handshake" not in entry.flags]
    return len(known) == 1 and not known[0].ranges


def add_internal_names(view: Iterable[NodeEntry], cluster_info: Mapping[str, str]) -> list[NodeEntry]:
    """Complete a view with the host names that an external port reports only in CLUSTER INFO."""
    items = map(_INTERNAL_NAME.fullmatch, cluster_info.get("cluster_internal_names", "").split(","))
    names = {item["id"]: Address(item["host"], int(item["port"])) for item in items if item}
    return [replace(entry, internal_name=names[entry.id]) if entry.id in names else entry for entry in view]


def own_entry(view: Iterable[NodeEntry]) -> NodeEntry:
    """Return the line in which a view describes the viewer."""
    return next(entry for entry in view if entry.is_myself)


def primary_ids(view: Iterable[NodeEntry]) -> set[str]:
    """Return the IDs of the nodes that a view lists as primaries."""
    return {entry.id for entry in view if entry.is_primary}


def parse_node_line(line: str) -> NodeEntry:
    fields = line.split()
    if len(fields) < 8 or not _is_node_id(fields[0]):
        raise TopologyError(f"cannot make sense of this CLUSTER NODES line: {line[:200]}")
    del fields[5]  # the time of the last PONG, which is unused and differs in each view
    return _parse_fields(*fields)


@lru_cache(_CACHED_LINES)
def _parse_fields(
    node_id: str, address: str, flags: str, primary_id: str, ping: str, epoch: str, link: str, *slots: str
) -> NodeEntry:
    """Parse a line's fields. n nodes report n² lines, but only about 2n different ones."""
    host, port, bus_port = _parse_node_address(address)
    ranges: list[SlotRange] = []
    migrating: list[tuple[int, str]] = []
    importing: list[tuple[int, str]] = []
    for item in slots:
        if item.startswith("["):
            slot, arrow, peer = _parse_open_slot(item)
            (migrating if arrow == "->-" else importing).append((slot, peer))
        else:
            ranges.append(_parse_range(item))
    return NodeEntry(
        id=node_id,
        host=host,
        port=port,
        bus_port=bus_port,
        flags=frozenset(flags.split(",")),
        primary_id=primary_id if _is_node_id(primary_id) else None,
        config_epoch=_parse_number(epoch),
        connected=link == "connected",
        ranges=tuple(ranges),
        migrating=tuple(migrating),
        importing=tuple(importing),
        ping_sent_ms=_parse_number(ping),
        hostname=_parse_hostname(address),
    )


def _parse_number(text: str) -> int:
    return int(text) if text.isdecimal() and len(text) <= 20 else 0


def _is_node_id(text: str) -> bool:
    return len(text) == _NODE_ID_LENGTH and _ID_CHARACTERS.issuperset(text)


def _parse_node_address(text: str) -> tuple[str, int, int]:
    """Parse `ip:port[@bus_port][,hostname…]`. The IP is empty if the node does not know its own yet.

    Before Redis 4.0 the bus port is omitted, and is always at a fixed offset.
    """
    endpoint, at, bus_port = text.partition(",")[0].partition("@")
    host, _, port = endpoint.rpartition(":")
    if not (_is_port(port) and (_is_port(bus_port) or not at)):
        raise TopologyError(f"{text[:100]!r} is not the address of a node")
    host = host.removeprefix("[").removesuffix("]")
    return host, int(port), int(bus_port) if at else int(port) + BUS_PORT_OFFSET


def _parse_hostname(address: str) -> str:
    """Extract the host name, which follows the first comma. Auxiliary fields may come after it."""
    _, *extras = address.split(",")
    return extras[0] if extras else ""


def _is_port(text: str) -> bool:
    return text.isascii() and text.isdigit() and len(text) <= 5


def _parse_open_slot(item: str) -> tuple[int, str, str]:
    for arrow in ("->-", "-<-"):
        slot, found, peer = item[1:].removesuffix("]").partition(arrow)
        if found and _is_node_id(peer):
            return _parse_slot(slot), arrow, peer
    raise TopologyError(f"{item[:100]!r} is not an open slot")


def _parse_range(item: str) -> SlotRange:
    first, dash, last = item.partition("-")
    start = _parse_slot(first)
    end = _parse_slot(last) if dash else start
    if end < start:
        raise TopologyError(f"{item!r} is not a range of slots")
    return start, end


def _parse_slot(text: str) -> int:
    if not (text.isascii() and text.isdigit() and len(text) <= 5 and int(text) < SLOT_COUNT):
        raise TopologyError(f"{text[:20]!r} is not a slot")
    return int(text)


def parse_slot_ranges(text: str) -> int:
    """Return the slot set of a list such as `0-99 200-200`. Invalid ranges are skipped."""
    pairs = ((int(first), int(last)) for first, last in re.findall(r"([0-9]{1,5})-([0-9]{1,5})", text))
    return ranges_to_bits((first, last) for first, last in pairs if first <= last < SLOT_COUNT)


def slots_in(ranges: Iterable[SlotRange]) -> Iterator[int]:
    return chain.from_iterable(range(first, last + 1) for first, last in ranges)


def count_slots(ranges: Iterable[SlotRange]) -> int:
    return sum(last - first + 1 for first, last in ranges)


@dataclass(frozen=True, slots=True)
class LiveNode:
    """A reachable node: its own line, the address that the tool dials, its key count and its whole view.

    `other_databases` counts the keys of each database above 0 that has any.
    Without `has_key_count`, the node is loading or has refused to count, and `keys` is only a lower bound.
    """

    entry: NodeEntry
    address: Address
    keys: int
    view: tuple[NodeEntry, ...]
    cluster_info: Mapping[str, str] = field(default_factory=dict, compare=False)
    other_databases: Mapping[int, int] = field(default_factory=dict, compare=False)
    has_key_count: bool = True
    is_loading: bool = False

    @property
    def may_have_keys(self) -> bool:
        return self.keys > 0 or not self.has_key_count

    @property
    def id(self) -> str:
        return self.entry.id

    @property
    def is_primary(self) -> bool:
        """Whether the node is a primary.

        A witness does not count, although CLUSTER NODES lists it as a primary without slots.
        """
        return self.entry.is_primary and not self.is_witness

    @property
    def is_witness(self) -> bool:
        return self.id in self.listed_ids("cluster_witnesses")

    @property
    def role(self) -> str:
        if self.is_witness:
            return "witness"
        return "primary" if self.is_primary else "replica"

    @property
    def has_single_shard_directive(self) -> bool:
        return "cluster_single_shard" in self.cluster_info

    @property
    def is_self_managing(self) -> bool:
        """Whether the node has `cluster-layout`, with which the cluster assigns roles and slots itself."""
        return bool(self.cluster_info.get("cluster_layout"))

    @property
    def sentinel_name(self) -> str:
        return self.cluster_info.get("cluster_sentinel_name", "")

    @property
    def databases(self) -> int:
        return _parse_number(self.cluster_info.get("cluster_databases", "")) or 1

    @property
    def has_whole_databases(self) -> bool:
        return self.cluster_info.get("cluster_whole_databases") == "1"

    def with_addresses(self, text: str) -> str:
        """Replace the node IDs in a text with the addresses that this node has for them."""
        for entry in self.view:
            if entry.is_addressable:
                text = text.replace(entry.id, str(entry.address))
        return text

    def listed_ids(self, name: str) -> frozenset[str]:
        """The node ids in a field of CLUSTER INFO."""
        return frozenset(filter(_is_node_id, self.cluster_info.get(name, "").split(",")))

    @property
    def slots(self) -> list[int]:
        return list(slots_in(self.entry.ranges))

    @property
    def slot_count(self) -> int:
        return count_slots(self.entry.ranges)

    def slot_owners(self) -> tuple[tuple[str, tuple[SlotRange, ...]], ...]:
        """This node's slot map, in a form that can be compared between nodes."""
        return tuple(sorted((entry.id, entry.ranges) for entry in self.view if entry.ranges))


@dataclass(frozen=True, slots=True)
class Unreachable:
    """A known node that did not reply, and the reason."""

    entry: NodeEntry
    reason: str
    address: Address
    """The first address that the tool tried."""

    @property
    def symptom(self) -> str:
        """The reason, without its guess that the node is down."""
        return self.reason.replace("; is the server running?", "")

    def __str__(self) -> str:
        return str(self.address) if self.entry.is_addressable else self.entry.id


@dataclass(frozen=True, slots=True)
class Topology:
    """Every node's view, the seed's first. `unreachable` holds nodes the seed knows that did not answer."""

    seed: Address
    nodes: tuple[LiveNode, ...]
    unreachable: tuple[Unreachable, ...] = field(default=())

    @property
    def primaries(self) -> list[LiveNode]:
        return [node for node in self.nodes if node.is_primary]

    @property
    def lost_primaries(self) -> list[Unreachable]:
        """The unreachable or displaced primaries that still own slots.

        A primary whose replica has taken over does not count, even if some views are stale.
        """
        claimed = self.claimed_bits
        orphaned = {entry.id for node in self.nodes for entry in node.view if entry.slot_bits & ~claimed}
        return [lost for lost in self.absent if lost.entry.id in orphaned]

    @property
    def absent(self) -> list[Unreachable]:
        """The unreachable and the displaced nodes."""
        reason = "another node has taken its address"
        return [*self.unreachable, *(Unreachable(entry, reason, entry.address) for entry in self.displaced)]

    @property
    def displaced(self) -> list[NodeEntry]:
        """The nodes at whose address the seed has found another one. They are not among the `unreachable`."""
        return [entry for node in self.nodes[:1] for entry in node.view if "noaddr" in entry.flags]

    @property
    def replicas(self) -> list[LiveNode]:
        return [node for node in self.nodes if not node.entry.is_primary]

    @property
    def single_shard(self) -> LiveNode | None:
        """The primary, if it owns all slots and is set up for plain clients."""
        owners = (node for node in self.primaries if node.slot_count == SLOT_COUNT)
        return next((node for node in owners if node.has_single_shard_directive), None)

    @property
    def databases(self) -> int:
        """How many databases clients can use."""
        return self.single_shard.databases if self.single_shard is not None else len(self.whole_databases) + 1

    @property
    def whole_databases(self) -> range:
        """The numbers of the databases that live on one shard each."""
        counts = (node.databases for node in self.nodes if node.has_whole_databases)
        return range(1, min(max(counts, default=1), SLOT_COUNT))

    @property
    def voter_ids(self) -> frozenset[str]:
        """The nodes that decide about a failover, including those that are down."""
        node = max(self.nodes, key=lambda each: each.slot_count)
        return node.listed_ids("cluster_voters") or frozenset(entry.id for entry in node.view if entry.ranges)

    def replicas_of(self, primary_id: str) -> list[LiveNode]:
        return [node for node in self.replicas if node.entry.primary_id == primary_id]

    def address_of(self, node_id: str) -> str:
        """A node's address. One that is only planned has none, and goes by the name that serves as its ID."""
        return next((str(node.address) for node in self.nodes if node.id == node_id), node_id)

    def with_names(self, text: str) -> str:
        """Add the internal host name to each node's address, as in `127.0.0.1:7002 (node-2)`.

        The text must not contain a command, which could then no longer be pasted.
        """
        entries = (entry for node in self.nodes for entry in node.view if entry.internal_name)
        labels = {str(entry.address): f"{entry.address} ({entry.name})" for entry in entries}
        return _ADDRESS_IN_TEXT.sub(lambda found: labels.get(found[0], found[0]), text)

    def find(self, text: str) -> LiveNode:
        """As `find_member`, but the node must have answered."""
        node = self.find_member(text)
        if isinstance(node, Unreachable):
            raise CliError(
                f"node {node} does not answer: {node.symptom}", [f"See shoal why {node.entry.id} {self.seed}"]
            )
        return node

    def find_member(self, text: str) -> LiveNode | Unreachable:
        """Find a node by ID, by address, or by a unique host name, ID prefix or port. Raises CliError.

        A node that answers wins over an absent one, whose address it may have taken.
        """
        for node in self.nodes:
            if node.id == text.lower() or str(node.address) == text:
                return node
        entries = (entry for node in self.nodes for entry in node.view)
        listed = {entry.id for entry in entries if text in map(str, entry.listed_addresses)}

        def is_named(member: LiveNode | Unreachable) -> bool:
            is_prefix = bool(text) and member.entry.id.startswith(text.lower())
            is_address = text in (str(member.address), str(member.address.port))
            return is_prefix or is_address or member.entry.id in listed or member.entry.has_name(text)

        matches: list[LiveNode | Unreachable] = [node for node in self.nodes if is_named(node)]
        if not matches:
            matches = [lost for lost in self.absent if is_named(lost)]
        if len(matches) == 1:
            return matches[0]
        known = ", ".join(str(node.address) for node in self.nodes)
        raise CliError(f"no node {text} in this cluster; give a node's id or one of {known}")

    def find_primary(self, text: str) -> LiveNode:
        """As `find`, but the node must be a primary."""
        node = self.find(text)
        if node.is_witness:
            raise CliError(f"{node.address} is a witness, which holds no data; give a primary")
        if not node.is_primary:
            primary = node.with_addresses(node.entry.primary_id or "which it does not know")
            raise CliError(f"{node.address} is a replica; give its primary, {primary}")
        return node

    @property
    def claimed_bits(self) -> int:
        """The slot set that at least one primary claims."""
        return ranges_to_bits(pair for node in self.primaries for pair in node.entry.ranges)

    @property
    def contested_bits(self) -> int:
        """The slot set that several primaries claim."""
        claimed = 0
        contested = 0
        for node in self.primaries:
            contested |= claimed & node.entry.slot_bits
            claimed |= node.entry.slot_bits
        return contested

    def owners(self, among: int = ALL_SLOTS) -> dict[int, tuple[str, ...]]:
        """Map each slot to the ids of the primaries that claim it. A healthy cluster has one per slot."""
        owners: dict[int, tuple[str, ...]] = {}
        for node in self.primaries:
            claims = dict.fromkeys(slots_in(ranges_of(node.entry.slot_bits & among)), (node.id,))
            contested = {slot: (*owners[slot], node.id) for slot in owners.keys() & claims.keys()}
            owners.update(claims)
            owners.update(contested)
        return owners

    def least_replicated_primary(self, *, excluding: Collection[str] = ()) -> LiveNode:
        """The primary with the fewest replicas. Ties go to the first."""
        candidates = [node for node in self.primaries if node.id not in excluding]
        if not candidates:
            raise CliError("the cluster has no other primary; add one first with shoal add-node")
        return min(candidates, key=lambda node: len(self.replicas_of(node.id)))


def node_address(entry: NodeEntry, reached_at: Address) -> Address:
    """The node's address. If it has no IP yet, use the host at which we reached the seed."""
    return Address(entry.host or reached_at.tcp_host, entry.port)
