"""A client's socket and its unsent output.

The server appends replies to `Session.out`. `Session.out_bytes` counts those and the bytes in `unsent`.
"""

from __future__ import annotations

import socket
from collections import deque
from collections.abc import Iterable, Iterator

from shoal.node.server.state.session import Session

READ_SIZE = 64 * 1024

PIECE_BYTES = 64 * 1024
"""Shorter replies are joined before they are sent or buffered. Longer ones are not copied."""

MAX_SEND_BYTES = 1024 * 1024
"""After this many bytes, the rest of a client's output waits for the next turn."""


class Connection:
    """One accepted socket and its session. Never blocks; knows nothing about commands."""

    __slots__ = (
        "at_eof",
        "awaits_writable",
        "fd",
        "is_reset",
        "is_watched",
        "receive",
        "session",
        "socket",
        "transmit",
        "unsent",
    )

    def __init__(self, sock: socket.socket, session: Session) -> None:
        self.socket = sock
        self.receive = sock.recv
        self.transmit = sock.send
        self.fd = sock.fileno()
        self.session = session
        self.unsent: deque[bytes | bytearray | memoryview] = deque()
        """Output that the socket did not accept. It is sent before anything in the session's `out`."""
        self.awaits_writable = False
        """Whether the reactor watches the socket for room to write."""
        self.at_eof = False
        """Whether the client has sent EOF. Its pending commands still run before the connection closes."""
        self.is_reset = False
        """Whether the client has gone. Its pending commands still run, and their replies are discarded."""
        self.is_watched = True
        """Whether the socket is registered with the poller."""

    def send(self) -> bool:
        """Send as much of the session's output as the socket accepts. Return False if the peer is gone.

        The remainder of a long reply is never copied, however many partial sends it takes.
        """
        session = self.session
        out = session.out
        if self.unsent or session.out_bytes > MAX_SEND_BYTES:
            is_full = bool(self.unsent)
            self._buffer(out)
            out.clear()
            return is_full or self.send_rest()  # after a partial send, wait until the socket is writable
        data = out[0] if len(out) == 1 else b"".join(out)
        out.clear()
        try:
            sent = self.transmit(data)
        except BlockingIOError:
            sent = 0
        except OSError:
            self.unsent.append(data)
            return False
        session.out_bytes -= sent
        if sent < len(data):
            self.unsent.append(memoryview(data)[sent:])
        return True

    def discard_unsent(self) -> None:
        """Forget the output that the socket did not accept. No later input is the receipt of a pop."""
        self.session.out_bytes -= sum(map(len, self.unsent))
        self.unsent.clear()
        if (pops := self.session.unreceived_pops) is not None:
            pops.were_discarded = True

    def _buffer(self, out: Iterable[bytes]) -> None:
        """Append replies to the unsent output.

        A full piece is converted to bytes to release the bytearray's spare capacity. For a slow replica, that
        capacity would count against `maxmemory` and cause evictions.
        """
        for data in pieces(out):
            last = self.unsent[-1] if self.unsent else b""
            if type(last) is bytearray:
                if len(last) + len(data) <= PIECE_BYTES:
                    last += data
                    continue
                self.unsent[-1] = bytes(last)
            self.unsent.append(data if len(data) >= PIECE_BYTES else bytearray(data))

    def send_rest(self) -> bool:
        """Send from `unsent` only, about MAX_SEND_BYTES at most. Return False if the peer is gone."""
        unsent = self.unsent
        budget = MAX_SEND_BYTES
        while unsent and budget > 0:
            data = unsent[0]
            try:
                sent = self.transmit(data)
            except BlockingIOError:
                break
            except OSError:
                return False
            self.session.out_bytes -= sent
            budget -= sent
            if sent < len(data):
                unsent[0] = memoryview(data)[sent:]
                break
            unsent.popleft()
        return True


def pieces(out: Iterable[bytes]) -> Iterator[bytes]:
    """Yield the same bytes in order, with short items joined."""
    short: list[bytes] = []
    size = 0
    for data in out:
        if size and size + len(data) > PIECE_BYTES:
            yield b"".join(short)
            short = []
            size = 0
        if len(data) >= PIECE_BYTES:
            yield data
        else:
            short.append(data)
            size += len(data)
    if short:
        yield b"".join(short)
