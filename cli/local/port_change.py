"""Move a stopped server to other ports, with its data and its nodes' IDs.

Each node's folder is named after its port, and the old and new ports may overlap. So there are three steps:

1. Move the folders into a staging folder, under their positions in the ports of cluster.json.
2. Replace cluster.json. This commits the change.
3. Give each folder the port that cluster.json has at its position, and write the ports into the nodes' files.

Step 3 is idempotent, and runs whenever the staging folder exists. After a crash, it rolls the change back if
cluster.json is the old one, and completes it otherwise.
"""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

from shoal.cli.atomic_files import replace_file, sync_folder
from shoal.cli.errors import CliError
from shoal.cli.local.directives import effective_values
from shoal.cli.local.folders import require_unused
from shoal.cli.local.membership import mark_lost, read_membership
from shoal.cli.local.settings import change_settings
from shoal.cli.local.state import (
    LOG_FILE,
    SETTINGS_FILE,
    LocalCluster,
    load_state,
    node_directory,
    save_state,
    writing_to,
)
from shoal.cli.local.storage import Storage
from shoal.cli.network.addresses import BUS_PORT_OFFSET

_STAGING_FOLDER = "changing-ports"
_NODE_ADDRESS = re.compile(rb"(?m)^(\w{40}) (\S+)")
_CLIENT_PORT = re.compile(rb"(?<=:)[1-9]\d*(?=@)|(?<=,tls-port=)[1-9]\d*")
"""A node has either a TCP port or a TLS port. The other is saved as 0."""
_BUS_PORT = re.compile(rb"(?<=@)\d+")


def shift_ports(cluster: LocalCluster, shift: int) -> LocalCluster:
    """Return `cluster` with `shift` added to each node's port."""
    ports = tuple(port + shift for port in cluster.ports)
    if min(ports) < 1:
        raise CliError(f"a node would get port {min(ports)}; choose a higher --port")
    return replace(cluster, ports=ports)


def change_ports(directory: Path, old: LocalCluster, new: LocalCluster) -> None:
    """Move the stopped nodes to the ports of `new`. The caller holds the lock."""
    require_unused(directory, set(new.ports) - set(old.ports))
    mark_lost(directory, read_membership(directory, old))
    staging = directory / _STAGING_FOLDER
    with writing_to(directory):
        staging.mkdir()
        for position, port in enumerate(old.ports):
            _rename_if_present(node_directory(directory, port), staging / str(position))
        sync_folder(staging)
        sync_folder(directory)
    save_state(directory, new)
    finish_port_change(directory)


def finish_port_change(directory: Path) -> None:
    """Make the nodes' files agree with cluster.json, if a change has begun. The caller holds the lock."""
    staging = directory / _STAGING_FOLDER
    if not os.path.isdir(staging) or (cluster := load_state(directory)) is None:
        return
    with writing_to(directory):
        sync_folder(directory)  # no folder may get its new name on disk before cluster.json does
        for position, port in enumerate(cluster.ports):
            _rename_if_present(staging / str(position), node_directory(directory, port))
        members = read_membership(directory, cluster)
        ports = {node_id.encode(): port for port, node_id in members.listed_ids.items()}
        for port in cluster.ports:
            node_dir = node_directory(directory, port)
            if "logfile" in effective_values(node_dir, ()):  # CONFIG REWRITE has saved the folder's old name
                change_settings(node_dir / SETTINGS_FILE, {"dir": ".", "logfile": LOG_FILE})
            if port in members.ids:
                _write_ports(
                    Storage.of(node_dir, cluster.directives, cluster.include_folder).nodes_file, ports
                )
        sync_folder(directory)
        staging.rmdir()


def _write_ports(nodes_file: Path, ports: Mapping[bytes, int]) -> None:
    """Set the ports of these node IDs in a nodes.conf."""

    def with_new_port(line: re.Match[bytes]) -> bytes:
        node_id, address = line.groups()
        if port := ports.get(node_id):
            address = _CLIENT_PORT.sub(b"%d" % port, address)
            address = _BUS_PORT.sub(b"%d" % (port + BUS_PORT_OFFSET), address, count=1)
        return b"%b %b" % (node_id, address)

    replace_file(nodes_file, _NODE_ADDRESS.sub(with_new_port, nodes_file.read_bytes()))


def _rename_if_present(source: Path, target: Path) -> None:
    if os.path.lexists(source):
        source.rename(target)
