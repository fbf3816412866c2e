"""Clients that block in a command."""

from __future__ import annotations

from shoal.node.server.clients.client_list import flags_of
from tests.unit.server.client import Client, World


def say(client: Client, *args: str | int) -> None:
    """Send a command without reading its reply."""
    client.send(" ".join(map(str, args)).encode() + b"\r\n")


def waiting(world: World, *args: str | int) -> Client:
    """A new client that is blocked in this command."""
    client = world.client()
    say(client, *args)
    assert client.received() == []
    assert flags_of(client.session) == "b"
    return client
