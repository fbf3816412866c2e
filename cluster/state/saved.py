"""The part of a view that nodes.conf keeps. restoring.py turns it into a view again."""

from __future__ import annotations

from dataclasses import replace

from shoal.cluster.bus.messages import FAILING, NodeFlag
from shoal.cluster.settings import Layout
from shoal.cluster.state.charter import Charter
from shoal.cluster.state.founding_plans import NO_PROMISES, Promises
from shoal.cluster.state.handoff_records import Handoff
from shoal.cluster.state.markers import NO_TERM, SavedPosition, Term
from shoal.cluster.state.replacements import FormerAddress
from shoal.cluster.state.view import ClusterView, Node
from shoal.cluster.state.voter_list import FIRST_LIST, Ballot, VoterList
from shoal.lazy_dataclasses import dataclass


@dataclass(frozen=True, slots=True)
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
    former_address: FormerAddress | None = None


@dataclass(frozen=True, slots=True)
class SavedConfig:
    """The content of nodes.conf. Exactly one node has the MYSELF flag.

    `migrating` and `importing` are (slot, id of the other node) pairs.
    """

    nodes: tuple[SavedNode, ...]
    current_epoch: int = 0
    last_vote_epoch: int = 0
    migrating: tuple[tuple[int, str], ...] = ()
    importing: tuple[tuple[int, str], ...] = ()
    handoffs: tuple[Handoff, ...] = ()
    promised_term: Term = NO_TERM
    saved_position: SavedPosition | None = None
    voters: VoterList = FIRST_LIST
    ballot: Ballot = NO_TERM
    forgotten_voters: frozenset[str] = frozenset()
    replaces: frozenset[str] = frozenset()
    was_reset: bool = False
    awaits_copy: bool = False
    recent_offset: int | None = None
    recent_is_snapshot: bool = False
    outdated: frozenset[str] = frozenset()
    retired: frozenset[str] = frozenset()
    former_shards: frozenset[str] = frozenset()
    charter: Charter | None = None
    started_with: tuple[Layout, ...] = ()
    promises: Promises = NO_PROMISES
    is_leaving: bool = False


def saved_config(view: ClusterView) -> SavedConfig:
    """Return the state to save. Nodes in handshake are left out, because their ids are temporary."""
    return SavedConfig(
        nodes=tuple(_to_save(view, node) for node in view.nodes.values() if not node.handshake),
        current_epoch=view.current_epoch,
        last_vote_epoch=view.last_vote_epoch,
        migrating=tuple((slot, node.id) for slot, node in sorted(view.migrating.items(), key=_slot_of)),
        importing=tuple((slot, node.id) for slot, node in sorted(view.importing.items(), key=_slot_of)),
        handoffs=tuple(view.handoffs.values()),
        promised_term=view.promised_term,
        saved_position=view.saved_position,
        voters=view.voters,
        ballot=view.ballot,
        forgotten_voters=view.forgotten_voters,
        replaces=view.replaces,
        was_reset=view.was_reset,
        awaits_copy=view.awaits_copy,
        recent_offset=view.recent_offset if view.myself.is_replica else None,
        recent_is_snapshot=view.recent_is_snapshot and view.recent_offset is not None,
        outdated=frozenset(node.id for node in view.others() if node.is_outdated),
        retired=view.retired,
        former_shards=view.former_shards,
        charter=view.charter,
        started_with=view.started_with,
        promises=view.promises,
        is_leaving=view.is_leaving,
    )


def _to_save(view: ClusterView, node: Node) -> SavedNode:
    """Leave out early flags. Otherwise a cluster that stops node by node would restart as failed."""
    saved = _saved_node(view, node)
    return replace(saved, flags=saved.flags & ~FAILING) if node.is_early else saved


def _saved_node(view: ClusterView, node: Node) -> SavedNode:
    """Describe a node for nodes.conf."""
    return SavedNode(
        id=node.id,
        ip=node.ip,
        tcp_port=node.tcp_port,
        tls_port=node.tls_port,
        bus_port=node.bus_port,
        hostname=node.hostname,
        human_name=node.human_name,
        shard_id=node.shard_id,
        flags=node.flags,
        primary=node.primary.id if node.primary is not None else None,
        ping_sent_ms=view.unix_ms(node.ping_sent_ms),
        pong_received_ms=view.unix_ms(node.pong_received_ms),
        config_epoch=node.config_epoch,
        connected=node.connected,
        slots=node.slot_ranges(),
        former_address=node.former_address,
    )


def _slot_of(entry: tuple[int, Node]) -> int:
    return entry[0]
