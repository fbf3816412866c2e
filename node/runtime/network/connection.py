"""A client's socket: read what is there, send what fits, keep the rest."""

from __future__ import annotations

import socket
from collections import deque
from collections.abc import Iterable, Iterator

from shoal.node.server.session import Session

READ_SIZE = 64 * 1024

PIECE_BYTES = 64 * 1024
"""Shorter answers are put together before they are sent or kept; longer ones are never copied again."""

SENT_AT_ONCE_BYTES = 1024 * 1024
"""With so much taken by the socket, the rest waits for the next turn."""


class Connection:
    """One accepted socket and its session. Never blocks; knows nothing about commands."""

    __slots__ = ("ended", "fd", "receive", "session", "socket", "transmit", "unsent", "waits_for_room")

    def __init__(self, sock: socket.socket, session: Session) -> None:
        self.socket = sock
        self.receive = sock.recv
        self.transmit = sock.send
        self.fd = sock.fileno()
        self.session = session
        self.unsent: deque[bytes | bytearray | memoryview] = deque()
        """What the socket had no room for, in pieces; goes out before anything in the session's `out`."""
        self.waits_for_room = False
        """Whether it is watched for room in its socket."""
        self.ended = False
        """Whether the client said all it had to say; what it asked for is done before it is closed."""

    def send(self) -> bool:
        """Send what the session queued as far as the socket takes it. False if the peer is gone.

        What is left of a long answer is never copied again, however often the socket takes a little of it.
        """
        session = self.session
        out = session.out
        if self.unsent or session.out_bytes > SENT_AT_ONCE_BYTES:
            is_full = bool(self.unsent)
            self._keep(out)
            out.clear()
            return is_full or self.send_rest()
        data = out[0] if len(out) == 1 else b"".join(out)
        out.clear()
        try:
            sent = self.transmit(data)
        except BlockingIOError:
            sent = 0
        except OSError:
            return False
        if sent == len(data):
            session.out_bytes = 0
        else:
            self.unsent.append(memoryview(data)[sent:])
            session.out_bytes -= sent
        return True

    def _keep(self, out: Iterable[bytes]) -> None:
        """Put answers behind what waits already.

        A piece that is full gives back the spare room of its bytearray. For a slow replica that room would
        count against `maxmemory`, and keys would be evicted for it.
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
        """Send what the socket had no room for, and nothing else. False if the peer is gone."""
        unsent, room = self.unsent, SENT_AT_ONCE_BYTES
        while unsent and room > 0:
            data = unsent[0]
            try:
                sent = self.transmit(data)
            except BlockingIOError:
                break
            except OSError:
                return False
            self.session.out_bytes -= sent
            room -= sent
            if sent < len(data):
                unsent[0] = memoryview(data)[sent:]
                break
            unsent.popleft()
        return True


def pieces(out: Iterable[bytes]) -> Iterator[bytes]:
    """The same bytes in the same order, short ones put together."""
    short: list[bytes] = []
    size = 0
    for data in out:
        if size and size + len(data) > PIECE_BYTES:
            yield b"".join(short)
            short, size = [], 0
        if len(data) >= PIECE_BYTES:
            yield data
        else:
            short.append(data)
            size += len(data)
    if short:
        yield b"".join(short)
