"""Which nodes belong to a local cluster now.

cluster.json lists the folders of the tool. The members come from the nodes.conf in each, so they follow every
change, whichever tool made it and even while the cluster is stopped.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path

from shoal.cli.atomic_files import replace_file
from shoal.cli.errors import CliError
from shoal.cli.local.directives import effective_values
from shoal.cli.local.state import (
    CONFIG_FILE,
    PRIVATE,
    REPLACES_FILE,
    LocalCluster,
    node_directory,
    writing_to,
)
from shoal.cli.local.storage import Storage
from shoal.cli.network.addresses import Address
from shoal.cli.topology.views import NodeEntry, parse_cluster_nodes
from shoal.cluster.nodes_conf.config_checks import NodesConfError
from shoal.cluster.nodes_conf.config_file import parse_config
from shoal.cluster.quorum import majority
from shoal.cluster.state.saved import restore_view
from shoal.support.text_files import read_text


@dataclass(frozen=True, slots=True)
class Membership:
    ports: tuple[int, ...]
    """The tool's own nodes, except those that were removed from the cluster."""
    ids: Mapping[int, str]
    unmanaged: Mapping[Address, NodeEntry]
    """The members that the tool did not start."""
    lost: Mapping[int, NodeEntry]
    """The members whose nodes.conf was lost and that have yet to be replaced, as their peers list them."""

    @property
    def listed_ids(self) -> dict[int, str]:
        """The IDs under which the members know each port, also that of a lost node."""
        return {**self.ids, **{port: entry.id for port, entry in self.lost.items()}}

    @property
    def intact(self) -> Membership:
        """The members without the lost ones."""
        return replace(self, ports=tuple(port for port in self.ports if port not in self.lost), lost={})


def read_membership(directory: Path, cluster: LocalCluster) -> Membership:
    """Derive the cluster's members from the nodes.conf files of the local nodes."""
    views = {port: _read_view(node_directory(directory, port), cluster.directives) for port in cluster.ports}
    views = {port: view for port, view in views.items() if view and cluster.formed}
    own = {port: next(entry for entry in view if entry.is_myself) for port, view in views.items()}
    known = {port: {entry.id for entry in view} for port, view in views.items()}
    joined = [port for port in views if len(known[port]) > 1 or own[port].ranges]

    def is_removed(port: int) -> bool:
        """Whether the node never joined, was reset, or was forgotten by its peers while it was down."""
        if port not in views:
            return bool(joined) and all(entry.port != port for view in views.values() for entry in view)
        if port not in joined:
            return bool(joined)
        peers = [other for other in joined if other != port and own[other].id in known[port]]
        return sum(own[port].id not in known[other] for other in peers) >= majority(len(peers))

    ids = {port: entry.id for port, entry in own.items()}
    outsiders = [port for port in cluster.ports if joined and port not in joined]
    entries = [entry for port in joined for entry in views[port]]
    lost = _find_lost(directory, cluster, outsiders, entries, set(ids.values()))
    ports = tuple(port for port in cluster.ports if port in lost or not is_removed(port))
    addresses = {Address(cluster.host, port) for port in ports}
    own_ids = {*ids.values(), *(entry.id for entry in lost.values())}
    unmanaged = {
        address: entry
        for port in ports
        for entry in views.get(port, ())
        if entry.is_addressable and entry.id not in own_ids
        if (address := Address(entry.host or cluster.host, entry.port)) not in addresses
    }
    return Membership(ports, ids, unmanaged, lost)


def _find_lost(
    directory: Path,
    cluster: LocalCluster,
    outsiders: Sequence[int],
    entries: Sequence[NodeEntry],
    own_ids: Collection[str],
) -> dict[int, NodeEntry]:
    """Map each of the `outsiders` that has lost its files to its entry in the members' views."""
    hosts = {"", cluster.host, *(entry.host for entry in entries if entry.id in own_ids)}
    by_id = {entry.id: entry for entry in entries if entry.id not in own_ids}
    by_port = {entry.port: entry for entry in by_id.values() if entry.host in hosts}
    lost = {}
    for port in outsiders:
        node_dir = node_directory(directory, port)
        storage = Storage.of(node_dir, cluster.directives, cluster.include_folder)
        if former_id := _replaced_id(node_dir):  # the members may have dropped its address, or its ID too
            forgotten = NodeEntry(former_id, cluster.host, port, 0, frozenset(), None, 0, connected=False)
            lost[port] = by_id.get(former_id, forgotten)
        elif port in by_port and not (storage.nodes_file.exists() or cluster.process_of(port).is_alive()):
            lost[port] = by_port[port]
    return lost


def mark_lost(directory: Path, members: Membership) -> None:
    """Record the ID of each lost node in its folder, before its address changes or is taken."""
    with writing_to(directory):
        for port, entry in members.lost.items():
            node_dir = node_directory(directory, port)
            node_dir.mkdir(PRIVATE, exist_ok=True)
            replace_file(node_dir / REPLACES_FILE, entry.id.encode())


def _replaced_id(node_dir: Path) -> str | None:
    """Return the ID of the lost node that this one has begun to replace."""
    try:
        return read_text(node_dir / REPLACES_FILE).strip()
    except OSError:
        return None


def seed_addresses(cluster: LocalCluster) -> list[Address]:
    """The members to ask, preferably those that are not paused.

    Only running nodes count, because another server may have taken the port of a stopped one.
    """
    running = [port for port in cluster.ports if cluster.process_of(port).is_alive()]
    members = read_membership(Path(cluster.directory), cluster).intact.ports
    ports = [port for port in running if port in members] or running
    responsive = [port for port in ports if not cluster.process_of(port).is_paused()]
    return [Address(cluster.host, port) for port in responsive or ports]


def claimants_of(slot: int, directory: Path, cluster: LocalCluster) -> list[int]:
    """The members whose files claim a slot: its primary, and then those that missed their replacement."""
    epochs = {
        port: entry.config_epoch
        for port in read_membership(directory, cluster).ports
        for entry in _read_view(node_directory(directory, port), cluster.directives)
        if entry.is_myself and entry.slot_bits >> slot & 1
    }
    return sorted(epochs, key=epochs.__getitem__, reverse=True)


def shard_peers(port: int, directory: Path, cluster: LocalCluster) -> list[int]:
    """The other nodes whose own files say that they are in one shard with the node on this port."""
    peers = []
    for other in cluster.ports:
        view = _read_view(node_directory(directory, other), cluster.directives)
        shards = {entry.port: entry.primary_id or entry.id for entry in view if entry.is_addressable}
        if other != port and port in shards and shards[port] == shards.get(other):
            peers.append(other)
    return peers


def offset_to_reach(replica: NodeEntry, directory: Path, cluster: LocalCluster) -> int:
    """The greatest offset that a replica's primary is known to have had, or 0."""
    offsets = [0]
    for port in cluster.ports:
        with suppress(OSError, NodesConfError, ValueError):
            saved = parse_config(
                _nodes_file(node_directory(directory, port), cluster.directives).read_bytes()
            )
            records = restore_view(saved, 0).records.values()
            offsets += [record.position.offset for record in records if record.leader == replica.primary_id]
    return max(offsets)


def _nodes_file(node_dir: Path, directives: Sequence[str]) -> Path:
    values = effective_values(node_dir, directives)
    return node_dir / values.get("dir", "") / values.get("cluster-config-file", CONFIG_FILE)


def _read_view(node_dir: Path, directives: Sequence[str]) -> list[NodeEntry]:
    """Parse a node's nodes.conf.

    A missing or damaged file gives an empty list. The node is then started, and reports what is wrong.
    """
    path = _nodes_file(node_dir, directives)
    try:
        text = read_text(path)
        lines = [line for line in text.splitlines() if "@" in line and not line.startswith("vars ")]
        return parse_cluster_nodes("\n".join(map(_with_client_port, lines)))
    except (OSError, CliError):
        return []


def _with_client_port(line: str) -> str:
    """Put the TLS port into the address of a nodes.conf line.

    A node that has only TLS saves its address with port 0, and the real port in a field after it.
    """
    tls_port = line.partition(",tls-port=")[2].partition(" ")[0].partition(",")[0]
    return line.replace(":0@", f":{tls_port}@", 1) if tls_port else line
