"""Runs a scenario with several clients on Shoal and on Redis, and compares the bytes that each receives.

In commands and replies, `@a` stands for the id of client `a`.
"""

from __future__ import annotations

import socket
import time
from collections.abc import Mapping
from contextlib import suppress

from shoal.node.resp.writer import encode_command
from shoal.node.server.plain.chosen_pipelines import split_values
from tests.differential import plain_mode
from tests.differential.executor import RealServer
from tests.unit.server.client import World

Line = tuple[str, list[str]]
"""A client's name and its command. The name `wait` pauses for the given milliseconds, or for WAIT_MS."""

WAIT_MS = 5
INVALIDATE = b">2\r\n$10\r\ninvalidate\r\n"


def parse(script: str) -> list[Line]:
    argv = [line.split() for line in script.strip().splitlines()]
    return [(client, rest) for client, *rest in argv]


def with_ids(argv: list[str], ids: dict[str, int]) -> list[bytes]:
    """Encode a command, replacing each `@name` with that client's id."""
    return [b"%d" % ids[arg[1:]] if arg.startswith("@") and arg[1:] in ids else arg.encode() for arg in argv]


def without_ids(data: bytes, ids: dict[str, int]) -> bytes:
    """Replace integer replies that equal a client's id with `@name`."""
    for name, number in ids.items():
        data = data.replace(b":%d\r\n" % number, b":@%b\r\n" % name.encode())
    return data


def with_resp3_nulls(data: bytes) -> bytes:
    """Hide a known difference: after a flush, Redis pushes a RESP2 null on behalf of a RESP2 client."""
    return data.replace(INVALIDATE + b"$-1\r\n", INVALIDATE + b"_\r\n")


def pushes_first(data: bytes) -> bytes:
    """Hide a known difference: on a plain port, a message may overtake the reply to its command."""
    return b"".join(sorted(split_values(data), key=lambda value: not value.startswith(b">")))


class OurClients:
    """Clients of a server without sockets."""

    def __init__(self, names: str) -> None:
        self.world = World(enable_debug_command="yes")
        self.world.server.context.last_session_id = 999  # higher than any other integer reply
        self.clients = {name: self.world.client() for name in names}
        self.ids = {name: client.session.id for name, client in self.clients.items()}

    def send(self, name: str, argv: list[str]) -> None:
        server = self.world.server
        server.receive(self.clients[name].session, encode_command(with_ids(argv, self.ids)))
        if server.tracking.to_broadcast:
            server.tracking.broadcast()

    def wait(self, milliseconds: int) -> None:
        self.world.pass_time(milliseconds)

    def received(self, name: str) -> bytes:
        """The bytes that a client has received since the last call."""
        out = self.clients[name].session.out
        data = b"".join(out)
        out.clear()
        return data


class PlainClients:
    """Clients of a plain port."""

    def __init__(self, names: str) -> None:
        self._shards = shards = plain_mode.Shards()
        shards.entry.server.context.last_session_id = 999  # higher than any other integer reply
        self._clients = {name: shards.connect() for name in names}
        self.ids = {name: int(client.ask(b"CLIENT ID\r\n")[1:]) for name, client in self._clients.items()}

    def send(self, name: str, argv: list[str]) -> None:
        self._clients[name].send(encode_command(with_ids(argv, self.ids)))

    def wait(self, milliseconds: int) -> None:
        self._shards.run(milliseconds)

    def received(self, name: str) -> bytes:
        return self._clients[name].received()


class RedisClients:
    """Clients of a real server."""

    def __init__(self, address: str, names: str) -> None:
        self.control = RealServer(address)
        self.control.run("CONFIG", "SET", "notify-keyspace-events", "")
        self.control.run("FLUSHALL")
        self.sockets = {name: socket.socket(socket.AF_UNIX) for name in names}
        for connection in self.sockets.values():
            connection.connect(address)
            connection.setblocking(False)
        self.ids = dict.fromkeys(names, 0)
        self._adapters = {name: plain_mode.Adapter() for name in names}
        for name in names:
            self.send(name, ["CLIENT", "ID"])
            self.ids[name] = int(self.received(name)[1:])

    def send(self, name: str, argv: list[str]) -> None:
        """Send a command, and wait until the server has sent all resulting output.

        Redis reads clients in order of arrival, so it handles the first PING in the same turn as the command
        or later. It finishes that turn's output before it handles the second PING.
        """
        self.sockets[name].sendall(self._adapters[name].adapt(encode_command(with_ids(argv, self.ids))))
        self.control.run("PING")
        self.control.run("PING")

    def wait(self, milliseconds: int) -> None:
        time.sleep(milliseconds / 1000)

    def received(self, name: str) -> bytes:
        """The bytes that a client has received since the last call."""
        data = b""
        with suppress(BlockingIOError):
            while part := self.sockets[name].recv(65536):
                data += part
        return data

    def close(self) -> None:
        self.control.run("CONFIG", "SET", "notify-keyspace-events", "")
        self.control.close()
        for connection in self.sockets.values():
            connection.close()


def check_same(
    address: str,
    lines: list[Line],
    resp: int | Mapping[str, int],
    names: str = "abc",
    *,
    show_ids: bool = False,
) -> None:
    """Run each line on both servers, and compare what every client receives.

    `resp` is one protocol version for all clients, or one per client. With `show_ids`, client ids in replies
    are compared by name.
    """
    ours = PlainClients(names) if plain_mode.IS_ON else OurClients(names)
    theirs = RedisClients(address, names)
    both = (ours, theirs)
    try:
        for name in names:
            for clients in both:
                clients.send(name, ["HELLO", str(resp if isinstance(resp, int) else resp[name])])
                assert clients.received(name)  # not compared: it contains the client id
        for line in lines:
            sender, argv = line
            for clients in both:
                if sender == "wait":
                    clients.wait(int(argv[0]) if argv else WAIT_MS)
                else:
                    clients.send(sender, argv)
            for name in names:
                mine, real = ours.received(name), with_resp3_nulls(theirs.received(name))
                if show_ids:
                    mine, real = without_ids(mine, ours.ids), without_ids(real, theirs.ids)
                if plain_mode.IS_ON:
                    mine, real = pushes_first(mine), pushes_first(real)
                assert mine == real, (line, name)
    finally:
        theirs.close()
