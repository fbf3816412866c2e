"""Starts and watches atomic slot migrations on real nodes."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import closing
from typing import Any

import hiredis

from tests.processes.cluster_load import Connection
from tests.processes.mixed_cluster import id_of
from tests.processes.nodes import HOST, Node, wait_until
from tests.sim.nodes.client import Command


def pipeline(node: Node, commands: Sequence[Command]) -> list[Any]:
    """Run commands on one connection. Strings are decoded, and errors are returned."""

    def decoded(reply: Any) -> Any:
        if isinstance(reply, list):
            return list(map(decoded, reply))
        return reply.decode(errors="surrogateescape") if isinstance(reply, bytes) else reply

    with closing(Connection((HOST, node.port))) as connection:
        connection.send(b"".join(hiredis.pack_command(tuple(command)) for command in commands))
        return [decoded(connection.receive()) for _ in commands]


def migrations(node: Node, *subcommand: str) -> list[dict[str, Any]]:
    entries = node.ask("CLUSTER", *subcommand or ["GETSLOTMIGRATIONS"])
    return [dict(zip(entry[::2], entry[1::2], strict=True)) for entry in entries]


def is_idle(node: Node) -> bool:
    return all(each["state"] in ("success", "failed", "cancelled") for each in migrations(node))


def start(source: Node, target: Node, first: int, last: int) -> None:
    source.ask("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", first, last, "NODE", id_of(target))


def finish(source: Node, target: Node) -> dict[str, Any]:
    """Wait for the latest migration, and return its status on the source."""
    wait_until(lambda: is_idle(source) and is_idle(target), "the migration ends")
    return migrations(source)[0]
