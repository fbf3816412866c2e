"""The part of a view that nodes.conf keeps. restoring.py turns it into a view again."""

from __future__ import annotations

from shoal.cluster.bus.messages import FAILING, NodeFlag
from shoal.cluster.state.client_addresses import (
    SavedClientAddresses,
    format_client_addresses,
    parse_client_addresses,
)
from shoal.cluster.state.former_addresses import FormerAddress, format_addresses, parse_addresses
from shoal.cluster.state.handoff_records import Handoff
from shoal.cluster.state.variables import Variables, ids, variable
from shoal.cluster.state.view import ClusterView, Node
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

    `migrating` and `importing` are (slot, id of the other node) pairs. A view keeps the last three variables
    in its nodes.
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
    client_addresses: SavedClientAddresses = variable(
        "clientAddresses", (), parse_client_addresses, format_client_addresses, before="was_reset"
    )
    """Valkey keeps these in the nodes' lines, but Redis refuses a file with such fields."""

    @property
    def is_replica(self) -> bool:
        """Whether the node that saved this was a replica."""
        mine = NodeFlag.MYSELF | NodeFlag.REPLICA
        return any(node.flags & mine == mine for node in self.nodes)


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
        former_addresses=tuple(sorted((n.id, n.former_address) for n in nodes if n.former_address)),
        outdated=frozenset(node.id for node in view.others() if node.is_outdated),
        client_addresses=tuple((node.id, node.client_address) for node in nodes if any(node.client_address)),
        **view.variables(),
    )
    if view.recent_offset is None or not view.myself.is_replica:
        saved.recent_offset, saved.recent_is_snapshot = None, False
    return saved


def _saved_node(view: ClusterView, node: Node) -> SavedNode:
    """Return a node's line for nodes.conf, without the failure flags of a fast failover.

    With them, a cluster that stops node by node would restart as failed.
    """
    return SavedNode(
        id=node.id,
        ip=node.ip,
        tcp_port=node.tcp_port,
        tls_port=node.tls_port,
        bus_port=node.bus_port,
        hostname=node.hostname,
        human_name=node.human_name,
        shard_id=node.shard_id,
        flags=node.flags & ~FAILING if node.is_early else node.flags,
        primary=node.primary.id if node.primary is not None else None,
        ping_sent_ms=view.unix_ms(node.ping_sent_ms),
        pong_received_ms=view.unix_ms(node.pong_received_ms),
        config_epoch=node.config_epoch,
        connected=node.connected,
        slots=node.slot_ranges(),
    )
