"""Runs pipelines, and reports which commands reach their Python handlers."""

from __future__ import annotations

from shoal.node.resp.writer import encode_command
from tests.unit.server.client import Client, World

NO_KEY = "NOPERM No permissions to access a key"


def encoded(lines: str) -> bytes:
    return b"".join(encode_command(line.encode().split()) for line in lines.split(";"))


def run(client: Client, lines: str) -> tuple[list[object], list[str]]:
    """Send a pipeline. Returns the replies, and the commands whose Python handlers ran."""
    entries, in_python = client.server.table.all_entries, []
    handlers = [entry.handler for entry in entries]

    def noting(name, handler):
        return lambda *args: in_python.append(name) or handler(*args)

    for entry in entries:
        entry.handler = noting(entry.spec.name, entry.handler)
    client.send(encoded(lines))
    for entry, handler in zip(entries, handlers, strict=True):
        entry.handler = handler
    return client.received(), in_python


def user_of(world: World, rules: str) -> Client:
    client = world.client()
    assert client("ACL", "SETUSER", "ann", "on", "nopass", *rules.split()) == "OK"
    assert client("AUTH", "ann", "any") == "OK"
    return client
