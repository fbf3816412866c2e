"""The files of a backup, which are named as by redis-cli.

Keys may have moved between two backups, so a mix of their snapshots can lack some. A new backup therefore
replaces an old one in one step: its snapshots are staged under other names, and count from the moment that
its list of nodes is pending. The renames come later, and can be resumed.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any, NamedTuple

from shoal.cli.atomic_files import sync_folder
from shoal.cli.errors import CliError
from shoal.cli.json_files import read_json
from shoal.cli.network.addresses import Address
from shoal.cluster.slot_sets import bits_of, ranges_to_bits
from shoal.cluster.slots import SLOT_COUNT

NODES_FILE = "nodes.json"
PENDING_NODES_FILE = "nodes.json.pending"
SNAPSHOT_PATTERN = "redis-node-*.rdb"
_STAGED_SUFFIX = ".new"
_UNSAFE_IN_NAME = re.compile(r"[^0-9A-Za-z.:_-]")


class Snapshot(NamedTuple):
    """A primary's file, with its config epoch and its slot sets if there is a nodes.json."""

    path: Path
    epoch: int = 0
    owned: int = 0
    importing: int = 0
    migrating: int = 0
    departing: int = 0
    """The slots of `migrating` whose target is not in the backup."""


def snapshot_name(address: Address, node_id: str) -> str:
    """Return the file name of a node's snapshot.

    The host and the id are untrusted, and must not escape the directory.
    """
    return _UNSAFE_IN_NAME.sub("_", f"redis-node-{address.host}-{address.port}-{node_id}.rdb")


def holds_backup(directory: Path) -> bool:
    return _nodes_file(directory).exists() or any(directory.glob(SNAPSHOT_PATTERN))


def staged_path(snapshot: Path) -> Path:
    return snapshot.with_name(snapshot.name + _STAGED_SUFFIX)


def _final_path(snapshot: Path) -> Path:
    return snapshot.with_name(snapshot.name.removesuffix(_STAGED_SUFFIX))


def _nodes_file(directory: Path) -> Path:
    pending = directory / PENDING_NODES_FILE
    return pending if pending.exists() else directory / NODES_FILE


def rename_pending(directory: Path) -> None:
    """Give the files of a pending backup their final names, if there is one."""
    pending = directory / PENDING_NODES_FILE
    if not pending.exists():
        return
    try:
        for snapshot in find_snapshots(directory):
            snapshot.path.replace(_final_path(snapshot.path))
        sync_folder(directory)
        pending.replace(directory / NODES_FILE)
        sync_folder(directory)
    except OSError as problem:
        raise CliError(
            f"cannot rename the files in {directory} ({problem.strerror}); "
            "keep all of them, and shoal restore can read the backup"
        ) from problem


def find_snapshots(source: Path) -> list[Snapshot]:
    """Return one snapshot, or those in a folder. Any that its nodes.json does not list are outdated."""
    source = source.absolute()
    path = _nodes_file(source)
    if source.is_file():
        return [Snapshot(source)]
    if not path.exists():
        if plain := [Snapshot(file) for file in sorted(source.glob("*.[rR][dD][bB]")) if file.is_file()]:
            return plain
        raise CliError(f"there is no backup in {source}; name a folder of shoal backup, or a snapshot")
    try:
        snapshots = read_json(path, lambda nodes: _listed(source, nodes))
    except OSError as problem:
        raise CliError(f"cannot read {path} ({problem.strerror}); nothing was restored") from problem
    except ValueError as problem:
        raise CliError(f"{path} is not the slot map of a backup ({problem})") from problem
    if path.name == PENDING_NODES_FILE:
        snapshots = [_prefer_staged(snapshot) for snapshot in snapshots]
    for snapshot in snapshots:
        if not snapshot.path.is_file():
            raise CliError(f"{snapshot.path} is missing from the backup; nothing was restored")
    return snapshots


def _prefer_staged(snapshot: Snapshot) -> Snapshot:
    staged = staged_path(snapshot.path)
    return snapshot._replace(path=staged) if staged.exists() else snapshot


def _listed(directory: Path, nodes: Any) -> list[Snapshot]:
    """Return the snapshots of the primaries in a parsed nodes.json."""
    names = {node["name"] for node in nodes}
    snapshots = [
        Snapshot(
            directory / snapshot_name(Address(node["host"], int(node["port"])), node["name"]),
            int(node["current_epoch"]),
            ranges_to_bits((_slot(ends[0]), _slot(ends[-1])) for ends in node["slots"]),
            bits_of(map(_slot, node.get("importing") or ())),
            bits_of(map(_slot, node.get("migrating") or ())),
            bits_of(_slot(slot) for slot, peer in (node.get("migrating") or {}).items() if peer not in names),
        )
        for node in nodes
        if not node.get("replicate") and "witness" not in str(node.get("flags")).split(",")
    ]
    if not snapshots:
        raise ValueError("it lists no primary")
    return snapshots


def _slot(value: int | str) -> int:
    if not 0 <= int(value) < SLOT_COUNT:
        raise ValueError(f"{value} is not a slot")
    return int(value)
