"""A connection that sends commands to a simulated node."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

import hiredis

from tests.sim.nodes.network import Address, Network

Command = Sequence[str | int | bytes]


class Client:
    """Replies collect in `replies`, by default with strings decoded and errors as `hiredis.ReplyError`."""

    def __init__(
        self,
        network: Network,
        address: Address,
        host: str = "127.0.0.1",
        reader: hiredis.Reader | None = None,
    ) -> None:
        self.socket = network.connect(host, address)
        self.socket.on_data = self._received
        self.socket.on_close = lambda: self.on_event()
        self._reader = reader or hiredis.Reader(encoding="utf-8", errors="surrogateescape")
        self.replies: list[Any] = []
        self.on_event: Callable[[], None] = lambda: None
        """Called when replies have arrived or the connection has ended."""
        self._is_logging_in = bool(network.password)
        if network.password:
            self.send(("AUTH", network.password))

    def send(self, *commands: Command) -> None:
        self.socket.send(b"".join(hiredis.pack_command(tuple(command)) for command in commands))

    def exchange(
        self, commands: Sequence[Command], then: Callable[[list[Any]], None], timeout_ms: int = 0
    ) -> None:
        """Send commands and call `then` with their replies. Some are missing if the connection breaks."""

        def check() -> None:
            if len(self.replies) >= len(commands) or not self.socket.is_open:
                replies, self.replies, self.on_event = self.replies, [], lambda: None
                then(replies)

        def give_up() -> None:
            if self.on_event is check:
                self.socket.close()
                check()

        if timeout_ms:
            self.socket.network.scheduler.after(timeout_ms, give_up)
        self.on_event = check
        self.send(*commands)
        check()

    def _received(self, data: bytes) -> None:
        self._reader.feed(data)
        while (reply := self._reader.gets()) is not False:
            if not self._is_logging_in:
                self.replies.append(reply)
            self._is_logging_in = False
        self.on_event()
