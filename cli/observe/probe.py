"""Reads the server at one address, again and again."""

from __future__ import annotations

import trio

from shoal.cli.errors import CliError
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Credentials, connect
from shoal.cli.observe.node_report import NodeReport
from shoal.cli.observe.reader import Reader
from shoal.cli.observe.requests import TIMEOUT

_HANG_SECONDS = 2
_LATE_ROUNDS = 3
_QUICK_SECONDS = 0.4


class Probe:
    """Polls one address. `result` is the last report, or why there is none."""

    def __init__(
        self, address: Address, credentials: Credentials, *, with_traffic: bool, is_seed: bool = False
    ) -> None:
        self.result: NodeReport | CliError | None = None
        self.age = 0
        """How many rounds have begun since the one that asked for `result`."""
        self.hangs = False
        """Whether the last attempt took long to fail. It is not worth waiting for the next."""
        self.scope = trio.CancelScope()
        self._address = address
        self._credentials = credentials
        self._with_traffic = with_traffic
        self._is_seed = is_seed
        self._requested = trio.Event()
        self._done = trio.Event()
        self._requested_at = 0.0
        self._rounds_missed = 0
        self._last_seconds = 0.0

    @property
    def is_overdue(self) -> bool:
        """Whether a poll takes twice as long as the last, which over a slow network can be several rounds."""
        waited = trio.current_time() - self._requested_at
        return self._requested.is_set() and waited > 2 * max(self._last_seconds, _QUICK_SECONDS)

    @property
    def is_late(self) -> bool:
        """Whether a poll takes so long that `result` no longer tells what the node does."""
        return self._requested.is_set() and self._rounds_missed + 1 >= _LATE_ROUNDS

    def request(self) -> trio.Event:
        """Begin a round: start a poll, unless one is in progress. The event is set when it ends."""
        self.age += 1
        if self._requested.is_set():
            self._rounds_missed += 1
        else:
            self._requested_at = trio.current_time()
            self._rounds_missed = 0
            self._requested.set()
        return self._done

    async def run(self) -> None:
        with self.scope:
            while True:
                await self._requested.wait()
                try:
                    await self._read_while_connected()
                except CliError as failure:
                    self._finish(failure)

    async def _read_while_connected(self) -> None:
        link = await connect(self._address, self._credentials, timeout=TIMEOUT)
        reader = Reader(link, self._with_traffic, is_seed=self._is_seed)
        try:
            while True:
                self._finish(await reader.read())
                await self._requested.wait()
        finally:
            await trio.aclose_forcefully(link.raw_stream())

    def _finish(self, result: NodeReport | CliError) -> None:
        self.result = result
        self.age = self._rounds_missed
        self._last_seconds = trio.current_time() - self._requested_at
        self.hangs = isinstance(result, CliError) and self._last_seconds > _HANG_SECONDS
        self._done.set()
        self._requested = trio.Event()
        self._done = trio.Event()
