"""The files of a backup, which are named as by redis-cli."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from shoal.cli.errors import CliError
from shoal.cli.file_checks import check_aof
from shoal.cli.json_files import read_json
from shoal.cli.network.addresses import Address
from shoal.cluster.slot_sets import bits_of, ranges_to_bits
from shoal.cluster.slots import SLOT_COUNT

NODES_FILE = "nodes.json"
SNAPSHOT_PATTERN = "redis-node-*.rdb"
_UNSAFE_IN_NAME = re.compile(r"[^0-9A-Za-z.:_-]")


class Snapshot(NamedTuple):
    """A primary's file, with its config epoch and its slot sets if there is a nodes.json."""

    path: Path
    epoch: int = 0
    owned: int = 0
    importing: int = 0


def snapshot_name(address: Address, node_id: str) -> str:
    """Return the file name of a node's snapshot.

    The host and the id are untrusted, and must not escape the directory.
    """
    return _UNSAFE_IN_NAME.sub("_", f"redis-node-{address.host}-{address.port}-{node_id}.rdb")


def holds_backup(directory: Path) -> bool:
    return (directory / NODES_FILE).exists() or any(directory.glob(SNAPSHOT_PATTERN))


def find_snapshots(source: Path) -> list[Snapshot]:
    """Return one snapshot, or those in a folder. Any that its nodes.json does not list are outdated."""
    source = source.absolute()
    path = source / NODES_FILE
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
    for snapshot in snapshots:
        if not snapshot.path.is_file():
            raise CliError(f"{snapshot.path} is missing from the backup; nothing was restored")
    return snapshots


def unread_files(source: Path, snapshots: Sequence[Snapshot]) -> list[Path]:
    """Return the other snapshots and the AOFs in a folder. They may have keys that a restore lacks."""
    patterns = ("*.[rR][dD][bB]", "*.aof", "*/*.aof.manifest")
    found = {path for pattern in patterns for path in source.absolute().glob(pattern)}
    return sorted(found.difference(snapshot.path for snapshot in snapshots))


def has_later_commands(snapshot: Path, header: Mapping[bytes, bytes]) -> bool:
    """Whether a snapshot is the base of an AOF that goes on, in the same file or in those beside it."""
    if b"1" not in (header.get(b"aof-base"), header.get(b"aof-preamble")):
        return False
    if any(path.stat().st_size for path in snapshot.parent.glob("*.incr.aof")):
        return True
    return check_aof(snapshot, now_ms=0).commands > 0


def _listed(directory: Path, nodes: Any) -> list[Snapshot]:
    """Return the snapshots of the primaries in a parsed nodes.json."""
    snapshots = [
        Snapshot(
            directory / snapshot_name(Address(node["host"], int(node["port"])), node["name"]),
            int(node["current_epoch"]),
            ranges_to_bits((_slot(ends[0]), _slot(ends[-1])) for ends in node["slots"]),
            bits_of(map(_slot, node.get("importing") or ())),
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
