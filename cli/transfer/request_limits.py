"""Tell a request that exceeds a server's limits from an outage. Both end with a closed connection.

The server's error message is usually lost in the reset, and hosted servers hide their limits. So a request
counts as too large if it can exceed a limit at all, and the same process has hung up on it three times.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager

import trio

from shoal.cli.console.output import text_of
from shoal.cli.errors import CliError, ConnectionLostError
from shoal.cli.network.asking import KeyClient
from shoal.cli.network.blocking import encode_command
from shoal.cli.network.client import Command, Pipeline

_SMALLEST_LIMIT_BYTES = 1_000_000
_ATTEMPTS = 3


class RequestTooLargeError(CliError):
    """A server will never accept the command that writes a key."""

    def __init__(self, server: str, key: bytes, size: int) -> None:
        super().__init__(
            f"{server} refuses {text_of(key)}: it closes the connection at a request of {size} bytes",
            ["Raise its proto-max-bulk-len and client-query-buffer-limit above that size first."],
        )
        self.server = server
        self.key = key
        self.size = size


class RequestLimits:
    """Counts the connections that servers close at large requests."""

    def __init__(self) -> None:
        self._hang_ups: dict[str, Counter[bytes]] = {}

    @contextmanager
    def watch(self, link: KeyClient, incarnation: str, commands: Pipeline) -> Iterator[None]:
        """Wrap the sending of a pipeline. Raises RequestTooLargeError in place of ConnectionLostError."""
        try:
            yield
        except ConnectionLostError as error:
            largest = max(commands, key=_size)
            is_timeout = isinstance(error.__context__, trio.TooSlowError)
            if _size(largest) > _SMALLEST_LIMIT_BYTES and not is_timeout and isinstance(largest[1], bytes):
                hang_ups = self._hang_ups.setdefault(incarnation, Counter())
                hang_ups[largest[1]] += 1
                if hang_ups[largest[1]] >= _ATTEMPTS:
                    raise RequestTooLargeError(str(link.address), largest[1], _size(largest)) from error
            raise
        self._hang_ups.pop(incarnation, None)


def _size(command: Command) -> int:
    return len(encode_command(command))
