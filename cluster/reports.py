"""The replies of CLUSTER NODES, SLOTS, SHARDS, INFO and LINKS.

Each is computed from the view and returned as plain values. Shape and field order match Redis 7.0, because
clients and tools parse them. A dict becomes a map in RESP3 and a flat list in RESP2. The `Addressing` of
the client's connection chooses each node's address.

Source: Redis 7.0 command reference for the named commands.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from operator import attrgetter, itemgetter
from typing import TypeAlias, Union

from shoal.cluster.addressing import PEER_ADDRESSING, Addressing
from shoal.cluster.bus.messages import MessageType
from shoal.cluster.nodes_conf.config_file import flag_names, format_open_slots, format_slots
from shoal.cluster.state.node import Node
from shoal.cluster.state.saved import saved_config
from shoal.cluster.state.view import ClusterView
from shoal.support.lazy_dataclasses import dataclass

Value: TypeAlias = Union[bytes, int, "list[Value]", "dict[bytes, Value]", None]

_MESSAGE_NAMES = {
    MessageType.PING: "ping",
    MessageType.PONG: "pong",
    MessageType.MEET: "meet",
    MessageType.FAIL: "fail",
    MessageType.PUBLISH: "publish",
    MessageType.FAILOVER_AUTH_REQUEST: "auth-req",
    MessageType.FAILOVER_AUTH_ACK: "auth-ack",
    MessageType.UPDATE: "update",
    MessageType.MFSTART: "mfstart",
    MessageType.MODULE: "module",
    MessageType.PUBLISHSHARD: "publishshard",
}


@dataclass(frozen=True, slots=True)
class LinkBuffer:
    """The send buffer of one bus link, in bytes."""

    allocated: int = 0
    used: int = 0


def cluster_nodes(view: ClusterView, addressing: Addressing = PEER_ADDRESSING) -> bytes:
    """CLUSTER NODES: the lines of nodes.conf without its auxiliary fields, handshakes included."""
    return "".join(f"{node_line(view, node, addressing)}\n" for node in view.nodes.values()).encode("ascii")


def internal_names(view: ClusterView, addressing: Addressing) -> bytes:
    """Return a line of CLUSTER INFO with the host names that CLUSTER NODES hides from this client, if any.

    Cluster clients would try to connect to them. The admin tool only shows them, and accepts them as names.
    """
    among_peers = Addressing(tls=addressing.tls)
    names = ",".join(
        f"{node.id}={node.hostname}@{among_peers.port(node)}"  # redis-py fails on a second colon
        for node in view.nodes.values()
        if node.hostname and not addressing.hostname(node)
    )
    return f"cluster_internal_names:{names}\r\n".encode("ascii") if names else b""


def cluster_replicas(
    view: ClusterView, primary: Node, addressing: Addressing = PEER_ADDRESSING
) -> list[Value]:
    """CLUSTER REPLICAS: a line for each replica of `primary`."""
    return [node_line(view, replica, addressing).encode("ascii") for replica in primary.replicas]


def cluster_forgotten(view: ClusterView, addressing: Addressing) -> list[Value]:
    """CLUSTER FORGOTTEN: a line for each of the latest forgotten nodes that has not returned."""
    nodes = {node.id: node for node in view.forgotten_nodes if node.id not in view.nodes}
    return [node_line(view, node, addressing).encode("ascii") for node in nodes.values()]


def node_line(view: ClusterView, node: Node, addressing: Addressing = PEER_ADDRESSING) -> str:
    """One line of CLUSTER NODES. A replica is shown with its primary's config epoch."""
    address = f"{addressing.ip(node)}:{addressing.port(node)}@{node.bus_port}"
    if hostname := addressing.hostname(node):
        address += f",{hostname}"
    line = (
        f"{node.id} {address}"
        f" {flag_names(node.flags)} {'-' if node.primary is None else node.primary.id}"
        f" {view.unix_ms(node.contact.ping_sent_ms)} {view.unix_ms(node.contact.pong_received_ms)}"
        f" {node.shard_primary.config_epoch} {'connected' if node.connected else 'disconnected'}"
    )
    if node.slot_count:
        line += f" {format_slots(node.slot_ranges())}"
    if node.is_myself and node.is_primary and (view.migrating or view.importing):  # a replica shows none
        line = " ".join([line, *format_open_slots(saved_config(view))])
    return line


def cluster_slots(view: ClusterView, addressing: Addressing) -> list[Value]:
    """CLUSTER SLOTS: first, last, the primary, then the replicas that have data and are not failed."""
    described: dict[str, list[Value]] = {}
    ranges: list[Value] = []
    for first, last, owner in _owned_ranges(view.former_cluster or view):
        if owner.id not in described:
            members = [owner, *filter(_has_data, _replicas_of(owner))]
            described[owner.id] = [_slots_entry(node, addressing) for node in members]
        ranges.append([first, last, *described[owner.id]])
    return ranges


def _owned_ranges(view: ClusterView) -> list[tuple[int, int, Node]]:
    ranges = [(*ends, node) for node in view.nodes.values() for ends in node.slot_ranges()]
    return sorted(ranges, key=itemgetter(0))


def _replicas_of(primary: Node) -> list[Node]:
    """Return a primary's replicas by ID, so that all nodes give the same reply for clients to compare."""
    return sorted(primary.replicas, key=attrgetter("id"))


def _has_data(replica: Node) -> bool:
    return not replica.fail and replica.replication_offset != 0


def _slots_entry(node: Node, addressing: Addressing) -> list[Value]:
    """Endpoint (None for an unknown one), port, id, and then any other addresses and the zone."""
    others: dict[bytes, Value] = {}
    if addressing.endpoint_type != "ip":
        others[b"ip"] = addressing.ip(node).encode("ascii")
    if addressing.endpoint_type != "hostname" and (hostname := addressing.hostname(node)):
        others[b"hostname"] = hostname.encode("ascii")
    if node.zone:
        others[b"availability-zone"] = node.zone.encode("ascii")
    unknown = addressing.endpoint_type == "unknown-endpoint"
    endpoint = None if unknown else addressing.endpoint(node).encode("ascii")
    return [endpoint, addressing.port(node), node.id.encode("ascii"), others]


def cluster_shards(view: ClusterView, addressing: Addressing) -> list[Value]:
    """CLUSTER SHARDS: each primary with its slots as flat pairs, and all nodes of its shard.

    A failed primary that was replaced stays in its shard, after the other nodes.
    """
    nodes = (view.former_cluster or view).nodes.values()
    shards = {node: [node, *_replicas_of(node)] for node in nodes if node.is_primary}
    owners = {node.shard_id: node for node in shards if node.slot_count and node.shard_id}
    for node in list(shards):
        if node.is_failing and not node.slot_count and node.shard_id in owners:
            shards[owners[node.shard_id]] += shards.pop(node)
    return [
        {
            b"slots": [bound for pair in primary.slot_ranges() for bound in pair],
            b"nodes": [_shards_entry(node, addressing) for node in members],
        }
        for primary, members in shards.items()
    ]


def _shards_entry(node: Node, addressing: Addressing) -> dict[bytes, Value]:
    entry: dict[bytes, Value] = {b"id": node.id.encode("ascii")}
    tcp_port, tls_port = addressing.ports(node)
    if tcp_port:
        entry[b"port"] = tcp_port
    if tls_port:
        entry[b"tls-port"] = tls_port
    entry[b"ip"] = addressing.ip(node).encode("ascii")
    entry[b"endpoint"] = addressing.endpoint(node).encode("ascii")
    if hostname := addressing.hostname(node):
        entry[b"hostname"] = hostname.encode("ascii")
    entry[b"role"] = b"replica" if node.is_replica else b"master"
    entry[b"replication-offset"] = node.replication_offset
    entry[b"health"] = _health(node)
    if node.zone:
        entry[b"availability-zone"] = node.zone.encode("ascii")
    return entry


def _health(node: Node) -> bytes:
    if node.fail:
        return b"fail"
    return b"loading" if node.is_replica and node.replication_offset == 0 else b"online"


def cluster_info(
    view: ClusterView,
    *,
    link_buffer_limit_exceeded: int = 0,
    voters: bool = False,
    holds_writes: bool = False,
) -> bytes:
    """CLUSTER INFO: `field:value` lines. Message types that never occurred are left out.

    A node that `holds_writes` reports the state fail, although it still serves reads.
    """
    failed = sum(node.slot_count for node in view.nodes.values() if node.fail)
    suspected = sum(node.slot_count for node in view.nodes.values() if node.pfail and not node.fail)
    assigned = view.assigned_bits.bit_count()
    lines = [
        f"cluster_state:{'ok' if view.state_ok and not holds_writes else 'fail'}",
        f"cluster_slots_assigned:{assigned}",
        f"cluster_slots_ok:{assigned - failed - suspected}",
        f"cluster_slots_pfail:{suspected}",
        f"cluster_slots_fail:{failed}",
        f"cluster_known_nodes:{len(view.nodes)}",
        f"cluster_size:{view.size}",
        f"cluster_current_epoch:{view.current_epoch}",
        f"cluster_my_epoch:{view.myself.shard_primary.config_epoch}",
        *_message_lines(view.messages_sent, "sent"),
        *_message_lines(view.messages_received, "received"),
        f"total_cluster_links_buffer_limit_exceeded:{link_buffer_limit_exceeded}",
        *(_voter_lines(view) if voters else ()),
    ]
    return "".join(f"{line}\r\n" for line in lines).encode("ascii")


def _voter_lines(view: ClusterView) -> Iterator[str]:
    kind = "changing" if len(view.voters.groups) > 1 else "primaries" if view.voters.is_primaries else "all"
    yield f"cluster_voting:{kind}"
    yield f"cluster_voters:{','.join(sorted(view.voter_ids))}"
    yield f"cluster_voters_quorum:{view.quorum}"
    yield f"cluster_voters_reachable:{len(view.reachable_voters)}"
    yield f"cluster_witnesses:{','.join(sorted(node.id for node in view.nodes.values() if node.is_witness))}"


def _message_lines(counts: Counter[MessageType], direction: str) -> Iterator[str]:
    for kind, name in _MESSAGE_NAMES.items():
        if counts[kind]:
            yield f"cluster_stats_messages_{name}_{direction}:{counts[kind]}"
    yield f"cluster_stats_messages_{direction}:{counts.total()}"


def cluster_links(view: ClusterView, buffer_of: Callable[[int], LinkBuffer]) -> list[Value]:
    """CLUSTER LINKS: each known node's outbound link, then its inbound one. `buffer_of` takes a link id."""
    links = sorted(view.links.values(), key=lambda link: (link.node.id if link.node else "", -link.id))
    return [
        _link_entry(link.id, link.node, view.unix_ms(link.created_ms), buffer_of(link.id))
        for link in links
        if link.node is not None and (link.connected or not link.is_outbound)
    ]


def _link_entry(link_id: int, node: Node, created_ms: int, buffer: LinkBuffer) -> dict[bytes, Value]:
    return {
        b"direction": b"to" if link_id > 0 else b"from",
        b"node": node.id.encode("ascii"),
        b"create-time": created_ms,
        b"events": b"rw" if buffer.used else b"r",
        b"send-buffer-allocated": buffer.allocated,
        b"send-buffer-used": buffer.used,
    }
