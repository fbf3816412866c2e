"""A server without sockets that has keys in flight to another."""

from __future__ import annotations

import shlex

from shoal.node.resp.writer import encode_command
from shoal.node.server.state.effects import MigrateKeys
from tests.unit.server.client import Client, World


def send(client: Client, commands: str) -> Client:
    """Send commands that are separated by semicolons, as one pipeline."""
    lines = [[word.encode() for word in shlex.split(line)] for line in commands.split(";")]
    client.send(b"".join(map(encode_command, lines)))
    return client


class Source(World):
    """A server whose MIGRATE commands end when the test says so."""

    def run(self, commands: str) -> list:
        return send(self.client(), commands).received()

    def migrate(self, *keys: str) -> MigrateKeys:
        send(self.client(), f"MIGRATE host 1 '' 0 1000 KEYS {shlex.join(keys)}")
        (request,) = self.started()
        return request

    def started(self) -> list[MigrateKeys]:
        return [effect for effect in self.server.take_effects() if isinstance(effect, MigrateKeys)]

    def arrive(self, request: MigrateKeys) -> None:
        self.server.keys_in_flight.finish(request, request.names, None)
