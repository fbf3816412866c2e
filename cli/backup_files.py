"""The files of a backup, which are named as by redis-cli."""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import NamedTuple

from shoal.cli.errors import CliError
from shoal.cli.network.addresses import Address
from shoal.cluster.slot_sets import bits_of, ranges_to_bits
from shoal.cluster.slots import SLOT_COUNT

NODES_FILE = "nodes.json"
_UNSAFE_IN_NAME = re.compile(r"[^0-9A-Za-z.:_-]")


class Snapshot(NamedTuple):
    """A primary's file, with its config epoch and its slot sets from nodes.json."""

    path: Path
    epoch: int
    owned: int
    importing: int


def snapshot_name(address: Address, node_id: str) -> str:
    """The host and the id are untrusted, and must not escape the directory."""
    return _UNSAFE_IN_NAME.sub("_", f"redis-node-{address.host}-{address.port}-{node_id}.rdb")


def find_snapshots(directory: Path) -> list[Snapshot]:
    """Return the snapshots that nodes.json lists. Any others are outdated."""
    path = directory / NODES_FILE
    try:
        snapshots = [
            Snapshot(
                directory.absolute() / snapshot_name(Address(node["host"], int(node["port"])), node["name"]),
                int(node["current_epoch"]),
                ranges_to_bits((_slot(ends[0]), _slot(ends[-1])) for ends in node["slots"]),
                bits_of(map(_slot, node.get("importing", ()))),
            )
            for node in json.loads(path.read_text())
            if not node["replicate"]
        ]
    except OSError as problem:
        raise CliError(f"cannot read {path} ({problem.strerror}); name a folder of shoal backup") from problem
    except (ValueError, LookupError, TypeError) as problem:
        raise CliError(f"{path} is not the slot map of a backup ({problem!r})") from problem
    for snapshot in snapshots:
        if not snapshot.path.is_file():
            raise CliError(f"{snapshot.path} is missing from the backup; nothing was restored")
    return snapshots


def _slot(value: int | str) -> int:
    if not 0 <= int(value) < SLOT_COUNT:
        raise ValueError(f"{value} is not a slot")
    return int(value)
