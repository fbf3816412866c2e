"""MONITOR for a whole cluster: merge the streams of all primaries, through failovers and reshards.

Replicas are left out, because they would repeat every write.
"""

from __future__ import annotations

import re
import select
import time
from collections.abc import Iterator
from contextlib import suppress

from shoal.cli.console.output import escape
from shoal.cli.console.terminal import print_stderr
from shoal.cli.errors import ConnectionLostError, ReplyError
from shoal.cli.network.addresses import Address
from shoal.cli.network.blocking import BlockingClient, Frame
from shoal.cli.shell.session import Session
from shoal.cli.shell.slot_map import read_primaries

_REFRESH_SECONDS = 1.0
_TIMEOUT_SECONDS = 5.0
_CLIENT_ADDRESS = re.compile(rb"\baddr=(\S+)")


class _Stream:
    """A connection in MONITOR mode. It is read in raw chunks, so that no line waits unseen in a buffer."""

    def __init__(self, client: BlockingClient) -> None:
        self.client = client
        self._buffer = bytearray()

    def fileno(self) -> int:
        return self.client.raw_socket().fileno()

    def read_lines(self) -> list[bytes]:
        """Read once, and return the completed lines without their type byte. Raises ReplyError for errors."""
        chunk = self.client.receive_bytes()
        self._buffer += chunk
        if b"\n" not in chunk:
            return []
        *lines, self._buffer = self._buffer.split(b"\r\n")
        return [Frame(chr(line[0]), bytes(line[1:])).checked().data for line in lines if line]


class ClusterMonitor:
    def __init__(self, session: Session) -> None:
        self._session = session
        self._streams: dict[Address, _Stream] = {}
        self._unreachable: set[Address] = set()
        self._lines: list[bytes] = []
        self._poller: BlockingClient | None = None
        """The connection that asks for the primaries."""
        self._poller_label = b""
        """The poller's address as MONITOR prints it, so that its commands can be hidden."""

    def replies(self) -> Iterator[Frame]:
        """Yield OK, and then the monitored commands. A node's refusal is yielded too, and ends them."""
        try:
            self._refresh()
            yield Frame("+", b"OK")
            while True:
                yield from self._read_until(time.monotonic() + _REFRESH_SECONDS)
                self._refresh()
        except ReplyError as error:
            yield Frame("-", str(error).encode())

    def close(self) -> None:
        for stream in self._streams.values():
            stream.client.close()
        if self._poller is not None:
            self._poller.close()

    def _read_until(self, deadline: float) -> Iterator[Frame]:
        while (seconds := deadline - time.monotonic()) > 0:
            if not self._streams:
                time.sleep(seconds)
                return
            ready, _, _ = select.select(list(self._streams.values()), [], [], seconds)
            for address, stream in list(self._streams.items()):
                try:
                    self._lines += stream.read_lines() if stream in ready else ()
                except ConnectionLostError:
                    self._report_loss(address)
            yield from self._take_lines()

    def _take_lines(self) -> Iterator[Frame]:
        """Yield the lines that have been read, by time. Each is `TIME [DATABASE CLIENT] COMMAND`."""
        lines = sorted(self._lines, key=lambda line: line.partition(b" ")[0])
        self._lines.clear()
        for line in lines:
            if line.split(b" ", 3)[2:3] != [self._poller_label]:
                yield Frame("+", line)

    def _refresh(self) -> None:
        """Monitor exactly the current primaries."""
        primaries = self._find_primaries()
        for address in self._streams.keys() - primaries:
            self._streams.pop(address).client.close()
        for address in primaries:
            if address not in self._streams:
                try:
                    self._attach(address)
                except ConnectionLostError:
                    self._report_loss(address)

    def _attach(self, address: Address) -> None:
        stream = _Stream(self._session.open(address, _TIMEOUT_SECONDS))
        self._streams[address] = stream
        stream.client.send(("MONITOR",))
        lines: list[bytes] = []
        while not lines:
            lines = stream.read_lines()
        self._lines += lines[1:]  # the first is OK
        self._unreachable.discard(address)

    def _report_loss(self, address: Address) -> None:
        self._streams.pop(address, None)
        if address not in self._unreachable:
            self._unreachable.add(address)
            print_stderr(escape(f"Warning: {address} does not answer, so its commands are missing."))

    def _find_primaries(self) -> list[Address]:
        """Return the primaries from the first node that knows any. One that has lost its disk knows none."""
        primaries = None
        if self._poller is not None:
            with suppress(ConnectionLostError):
                primaries = read_primaries(self._poller)
        for address in dict.fromkeys([*self._streams, *self._session.seeds]):
            if primaries:
                break
            with suppress(ConnectionLostError):
                primaries = read_primaries(self._replace_poller(address))
        if primaries is None:
            raise ConnectionLostError("no node of the cluster answers")
        return primaries

    def _replace_poller(self, address: Address | str) -> BlockingClient:
        poller = self._session.open(address, _TIMEOUT_SECONDS)
        if self._poller is not None:
            self._poller.close()
        self._poller = poller
        poller.send(("CLIENT", "INFO"))
        if found := _CLIENT_ADDRESS.search(poller.receive().data):
            self._poller_label = found[1] + b"]"
        return poller
