"""The files of a backup, which are named as by redis-cli."""

from __future__ import annotations

import json
import re
from pathlib import Path

from shoal.cli.errors import CliError
from shoal.cli.network.addresses import Address

NODES_FILE = "nodes.json"
_UNSAFE_IN_NAME = re.compile(r"[^0-9A-Za-z.:_-]")


def snapshot_name(address: Address, node_id: str) -> str:
    """The host and the id are untrusted, and must not escape the directory."""
    return _UNSAFE_IN_NAME.sub("_", f"redis-node-{address.host}-{address.port}-{node_id}.rdb")


def find_snapshots(directory: Path) -> tuple[list[Path], int]:
    """Return the snapshots that nodes.json lists, and their number of slots. Any others are outdated."""
    path = directory / NODES_FILE
    try:
        primaries = [node for node in json.loads(path.read_text()) if not node["replicate"]]
        names = [snapshot_name(Address(node["host"], int(node["port"])), node["name"]) for node in primaries]
        slots = sum(int(node["slots_count"]) for node in primaries)
    except OSError as problem:
        raise CliError(f"cannot read {path} ({problem.strerror}); name a folder of shoal backup") from problem
    except (ValueError, KeyError, TypeError) as problem:
        raise CliError(f"{path} is not the slot map of a backup ({problem!r})") from problem
    for name in names:
        if not (directory / name).is_file():
            raise CliError(f"{directory / name} is missing from the backup; nothing was restored")
    return [(directory / name).absolute() for name in names], slots
