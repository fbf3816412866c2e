"""The files through which the embedded nodes of a group share their faults and recordings.

Each rule has one file, to which nodes only append. That is atomic, so all nodes count together and record in
one order, even across a crash. And no node waits for its owner, whose only thread may be waiting for a reply.
"""

from __future__ import annotations

import json
import os
from functools import partial
from pathlib import Path
from typing import Any

from shoal.node.server.faults.interceptor import Faults
from shoal.node.server.faults.state import Fault
from shoal.node.server.server import Server
from shoal.support.own_connections import is_own


class Rules:
    def __init__(self, server: Server, directory: Path) -> None:
        self._faults = Faults(
            server,
            lambda path: _append(path, b"."),
            lambda session: is_own(directory, session.address, session.local_address),
        )

    def change(self, rules: list[dict[str, Any]], *, is_reset: bool) -> None:
        paths = [rule["path"] for rule in rules if rule["kind"] == "record"]
        faults = [Fault(**rule) for rule in rules if rule["kind"] != "record"]
        self._faults.change(faults, partial(_record, paths) if paths else None, is_reset=is_reset)


def _record(paths: list[str], command: dict[str, Any]) -> None:
    line = json.dumps(command).encode() + b"\n"
    for path in paths:
        _append(path, line)


def _append(path: str, data: bytes) -> int:
    """Returns the position after `data`, or 0 if the owner has removed the rule."""
    try:
        descriptor = os.open(path, os.O_WRONLY | os.O_APPEND)
    except FileNotFoundError:
        return 0
    try:
        os.write(descriptor, data)
        return os.lseek(descriptor, 0, os.SEEK_CUR)
    finally:
        os.close(descriptor)
