"""Collects the keyspace events that a server publishes."""

from __future__ import annotations

import socket

import hiredis

from shoal.node.resp.writer import encode_command
from tests.differential.executor import RealServer

Event = tuple[bytes, bytes]
"""The event's name and the key."""


class Listener:
    """A second connection to a real server, subscribed to its keyspace events."""

    def __init__(self, server: RealServer, pattern: bytes = b"__keyevent@0__:*") -> None:
        self.server = server
        self.socket = socket.socket(socket.AF_UNIX)
        self.socket.settimeout(10)
        self.socket.connect(server.socket.getpeername())
        self.parser = hiredis.Reader()
        self.socket.sendall(encode_command([b"PSUBSCRIBE", pattern]))
        self.socket.sendall(encode_command([b"SUBSCRIBE", b"end"]))
        assert [self._next()[0], self._next()[0]] == [b"psubscribe", b"subscribe"]

    def events(self) -> list[Event]:
        return [(channel.partition(b":")[2], key) for channel, key in self.messages()]

    def messages(self) -> list[tuple[bytes, bytes]]:
        """The channels and texts since the last call. A marker message shows where they end."""
        self.server.run("PUBLISH", "end", "")
        found: list[Event] = []
        while (message := self._next())[0] == b"pmessage":
            found.append((message[2], message[3]))
        return found

    def _next(self) -> list[bytes]:
        while (message := self.parser.gets()) is False:
            self.parser.feed(self.socket.recv(1 << 16))
        assert isinstance(message, list)
        return message
