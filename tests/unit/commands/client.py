"""A test client that takes commands as lines and returns the handlers' Python values."""

from __future__ import annotations

from shoal.node.resp.replies import CommandError, Reply
from tests.differential.executor import LocalServer


class Client(LocalServer):
    """Runs commands as in `client("SET a 1")`. Error replies are raised."""

    def __call__(self, line: str) -> Reply:
        reply = self.execute(line.encode().split())
        if isinstance(reply, CommandError):
            raise reply
        return reply

    @property
    def sent(self) -> list[str]:
        """The commands that the last one propagated, as lines."""
        return [b" ".join(args).decode() for args in self.propagated]
