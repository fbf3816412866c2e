"""Sends single commands to Shoal and to a real server."""

from __future__ import annotations

from shoal.node.resp.writer import encode_command
from tests.differential.executor import RealServer
from tests.differential.twin import Theirs, our_client


class Both:
    """Sends each command to Shoal and to a real server."""

    def __init__(self, real: RealServer, resp: int) -> None:
        self.mine, self._theirs = our_client(), Theirs(real)
        for args in (("FLUSHALL",), ("HELLO", str(resp))):
            self.ask(*args)

    def ask(self, *args: str) -> tuple[bytes, bytes]:
        """Return Shoal's raw reply and the real server's."""
        return self.ask_bytes(*[arg.encode() for arg in args])

    def ask_bytes(self, *args: bytes) -> tuple[bytes, bytes]:
        """Like `ask`, with binary arguments."""
        command = encode_command(list(args))
        return self.mine.ask(command), self._theirs.ask(command)
