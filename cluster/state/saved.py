"""The part of a view that nodes.conf keeps, and the conversions between the two."""

from __future__ import annotations

from shoal.cluster.bus.messages import FAILING, NodeFlag
from shoal.cluster.slot_sets import ranges_to_bits, without
from shoal.cluster.state.client_addresses import (
    NO_CLIENT_ADDRESS,
    SavedClientAddresses,
    format_client_addresses,
    parse_client_addresses,
)
from shoal.cluster.state.former_addresses import FormerAddress, format_addresses, parse_addresses
from shoal.cluster.state.handoff_state import Handoff, format_ranges, parse_ranges
from shoal.cluster.state.node import Node
from shoal.cluster.state.peer_state import Claims, Connection, Contact, DataAge
from shoal.cluster.state.shard_records import ElectionEpochs, Records, format_records, parse_records
from shoal.cluster.state.stop_records import format_numbers, parse_numbers
from shoal.cluster.state.variables import Variables, ids, variable
from shoal.cluster.state.view import ClusterView
from shoal.support.lazy_dataclasses import dataclass


@dataclass(slots=True)  # a frozen one takes four times as long to build, for each node in each save
class SavedNode:
    """One line of nodes.conf. `primary` is an id; `slots` are inclusive ranges."""

    id: str
    ip: str = ""
    tcp_port: int = 0
    tls_port: int = 0
    bus_port: int = 0
    hostname: str = ""
    human_name: str = ""
    shard_id: str = ""
    flags: NodeFlag = NodeFlag.NONE
    primary: str | None = None
    ping_sent_ms: int = 0
    pong_received_ms: int = 0
    config_epoch: int = 0
    connected: bool = False
    slots: tuple[tuple[int, int], ...] = ()


@dataclass(slots=True)
class SavedConfig(Variables):
    """The content of nodes.conf. Exactly one node has the MYSELF flag.

    `migrating` and `importing` are (slot, id of the other node) pairs. A view keeps the variables that are
    declared here in its nodes.
    """

    nodes: tuple[SavedNode, ...]
    current_epoch: int = 0
    last_vote_epoch: int = 0
    migrating: tuple[tuple[int, str], ...] = ()
    importing: tuple[tuple[int, str], ...] = ()
    handoffs: tuple[Handoff, ...] = ()
    former_addresses: tuple[tuple[str, FormerAddress], ...] = variable(
        "formerAddresses", (), parse_addresses, format_addresses, before="replaces"
    )
    outdated: frozenset[str] = ids("outdatedReplicas", before="recent_offset")
    records: Records = variable("shardRecords", (), parse_records, format_records, before="clean_stop")
    election_epochs: ElectionEpochs = variable(
        "shardElections", (), parse_numbers, format_numbers, before="clean_stop"
    )
    unclaimed_bits: int = variable("unclaimedSlots", 0, parse_ranges, format_ranges, before="clean_stop")
    volatile: frozenset[str] = ids("volatileNodes", before="retired")
    client_addresses: SavedClientAddresses = variable(
        "clientAddresses", (), parse_client_addresses, format_client_addresses, before="after_reset"
    )
    """Valkey keeps these in the nodes' lines, but Redis refuses a file with such fields."""

    @property
    def is_replica(self) -> bool:
        """Whether the node that saved this was a replica."""
        mine = NodeFlag.MYSELF | NodeFlag.REPLICA
        return any(node.flags & mine == mine for node in self.nodes)

    @property
    def own_id(self) -> str:
        return next((node.id for node in self.nodes if node.flags & NodeFlag.MYSELF), "")

    @property
    def has_replicas(self) -> bool:
        own_id = self.own_id
        return any(node.primary == own_id for node in self.nodes)


def saved_config(view: ClusterView) -> SavedConfig:
    """Return the state to save. Nodes in handshake are left out, because their ids are temporary."""
    nodes = [node for node in view.nodes.values() if not node.handshake]
    saved = SavedConfig(
        nodes=tuple(_saved_node(view, node) for node in nodes),
        current_epoch=view.current_epoch,
        last_vote_epoch=view.last_vote_epoch,
        migrating=tuple((slot, node.id) for slot, node in sorted(view.migrating.items())),
        importing=tuple((slot, node.id) for slot, node in sorted(view.importing.items())),
        handoffs=tuple(view.handoffs.values()),
        former_addresses=tuple(
            sorted((n.id, n.connection.former_address) for n in nodes if n.connection.former_address)
        ),
        outdated=frozenset(node.id for node in view.others() if node.data_age.is_outdated),
        records=tuple(view.records.values()),
        election_epochs=tuple(view.election_epochs.items()),
        unclaimed_bits=view.unclaimed_bits,
        volatile=frozenset(n.id for n in view.others() if n.is_volatile and n.is_in_shard_of(view.myself)),
        client_addresses=tuple((node.id, node.client_address) for node in nodes if any(node.client_address)),
        **view.variables(),
    )
    if view.recent_offset is None or not view.myself.is_replica:
        saved.recent_offset = None
        saved.recent_is_snapshot = False
    return saved


def _saved_node(view: ClusterView, node: Node) -> SavedNode:
    """Return a node's line for nodes.conf, without the failure flags of a fast failover.

    With them, a cluster that stops node by node would restart as failed.
    """
    return SavedNode(  # keywords would double the time
        node.id,
        node.ip,
        node.tcp_port,
        node.tls_port,
        node.bus_port,
        node.hostname,
        node.human_name,
        node.shard_id,
        node.flags & ~FAILING if node.failure.is_in_restart_grace else node.flags,
        node.primary.id if node.primary is not None else None,
        view.unix_ms(node.contact.ping_sent_ms),
        view.unix_ms(node.contact.pong_received_ms),
        node.config_epoch,
        node.connected,
        node.slot_ranges(),
    )


def restore_view(saved: SavedConfig, now_ms: int) -> ClusterView:
    """Build a view from the content of nodes.conf. Raises ValueError if that is inconsistent."""
    loaded = {entry.id: _restore_node(entry, now_ms) for entry in saved.nodes}
    mine = [node for node in loaded.values() if node.is_myself]
    if len(mine) != 1:
        raise ValueError(f"{len(mine)} nodes are marked as myself")
    view = ClusterView(mine[0], loaded, last_vote_epoch=saved.last_vote_epoch, **saved.variables())
    view.ballot = max(saved.ballot, saved.voters.ballot)
    former_addresses = dict(saved.former_addresses)
    client_addresses = dict(saved.client_addresses)
    for node in loaded.values():
        node.client_address = client_addresses.get(node.id, NO_CLIENT_ADDRESS)
        node.is_volatile = node.id in saved.volatile
        node.connection = Connection(former_address=former_addresses.get(node.id) if node.noaddr else None)
        # An outdated replica has missed too much to take over. We are one, unless the file says otherwise.
        is_outdated = saved.recent_offset is None if node.is_myself else node.id in saved.outdated
        node.data_age = DataAge(is_outdated)
    for entry in saved.nodes:
        if entry.primary is not None:
            primary = loaded.get(entry.primary)
            if primary is None or entry.primary == entry.id:
                raise ValueError(f"node {entry.id} follows {entry.primary}, which is not among the nodes")
            view.make_replica(loaded[entry.id], primary)
        view.assign(ranges_to_bits(entry.slots), loaded[entry.id])
    _restore_dropped_claims(view, saved.unclaimed_bits, now_ms)
    for mark, pairs in ((view.mark_migrating, saved.migrating), (view.mark_importing, saved.importing)):
        for slot, node_id in pairs:
            if node_id not in loaded:
                raise ValueError(f"slot {slot} is open towards {node_id}, which is not among the nodes")
            mark(slot, loaded[node_id])
    view.changed_marks.clear()
    view.handoffs = {handoff.name: handoff for handoff in saved.handoffs}
    # In a file written by hand or by an old server, the current epoch may be below a config epoch.
    view.current_epoch = max(saved.current_epoch, *(node.config_epoch for node in loaded.values()))
    view.records |= {record.shard: record for record in saved.records}
    view.election_epochs = dict(saved.election_epochs)
    view.update_size()
    return view


def _restore_dropped_claims(view: ClusterView, unclaimed: int, now_ms: int) -> None:
    """Mark the slots that their owners had stopped claiming.

    Such an owner's saved epoch may be from after the slot has left it, and would beat the real owner's.
    """
    view.unclaimed_bits = without(unclaimed & view.assigned_bits, view.myself.slot_bits)
    for node in view.others():
        if node.slot_bits & unclaimed:
            node.claims = Claims(dropped_ms=now_ms)


def _restore_node(entry: SavedNode, now_ms: int) -> Node:
    flags = entry.flags
    node = Node(
        id=entry.id,
        created_ms=now_ms,
        ip=entry.ip,
        tcp_port=entry.tcp_port,
        tls_port=entry.tls_port,
        bus_port=entry.bus_port,
        hostname=entry.hostname,
        human_name=entry.human_name,
        shard_id=entry.shard_id,
        is_myself=bool(flags & NodeFlag.MYSELF),
        is_primary=bool(flags & NodeFlag.PRIMARY),
        is_replica=bool(flags & NodeFlag.REPLICA),
        pfail=bool(flags & NodeFlag.PFAIL),
        fail=bool(flags & NodeFlag.FAIL),
        noaddr=bool(flags & NodeFlag.NOADDR),
        migrate_to=bool(flags & NodeFlag.MIGRATE_TO),
        nofailover=bool(flags & NodeFlag.NOFAILOVER),
        config_epoch=entry.config_epoch,
        # The saved time of its PONG is not used, because the wall clock may have changed.
        contact=Contact(pong_received_ms=now_ms if entry.pong_received_ms else 0, knows_us=True),
    )
    if node.is_myself:
        node.pfail = False
        node.fail = False
    return node
