"""A non-blocking TLS socket with the `recv` and `send` of a plain one.

An event loop reads a socket when the kernel reports it readable. Bytes that wait inside OpenSSL would never
be reported. OpenSSL takes one record at a time from the kernel, so every read here asks for a whole record,
and nothing stays behind.

Callers must allow for three differences:

- `recv` may return up to RECORD_BYTES, even if it was asked for less.
- After `send` has left bytes unsent, the next call must start with those bytes. Some are already encrypted.
- Two threads must not use one socket at the same time, even in opposite directions.
"""

from __future__ import annotations

import errno
import socket
import ssl
from contextlib import nullcontext, suppress
from typing import TYPE_CHECKING

import trio

from shoal.support.openssl import error_text

if TYPE_CHECKING:
    from _typeshed import ReadableBuffer

RECORD_BYTES = 16 * 1024
"""The most data that one TLS record carries."""
MAX_RECORDS_PER_READ = 256
MAX_BYTES_PER_SEND = 1024 * 1024
"""A peer may read as fast as we encrypt. Without a limit, one large value would stall the event loop."""

_WOULD_BLOCK = (ssl.SSLWantReadError, ssl.SSLWantWriteError)


class TlsSocket(ssl.SSLSocket):
    def recv(self, buflen: int = RECORD_BYTES, flags: int = 0) -> bytes:
        """Read all the records that have arrived and fit."""
        data = self.receive_request(RECORD_BYTES)
        return data and self._read_more(data, buflen)

    def receive_request(self, size: int, flags: int = 0) -> bytes:
        """Like `recv`, but stop at a short first record. A client rarely has more, and asking is slow."""
        try:
            data = self.read(RECORD_BYTES)
        except (ssl.SSLError, ValueError) as error:
            raise _as_socket_error(error) from None
        return data if len(data) < RECORD_BYTES else self._read_more(data, size)

    def _read_more(self, first: bytes, size: int) -> bytes:
        """Return `first` and the records that have arrived after it, while a whole one fits in `size`.

        An EOF or error is left for the next read, so that the data before it is not lost.
        """
        records = [first]
        room = size - len(first)
        while room >= RECORD_BYTES and len(records) < MAX_RECORDS_PER_READ:
            try:
                record = self.read(RECORD_BYTES)
            except _WOULD_BLOCK:
                break
            except OSError:
                record = b""
            if not record:
                with suppress(OSError):
                    self.shutdown(socket.SHUT_RD)  # keeps the socket readable, so the next read sees the end
                break
            records.append(record)
            room -= len(record)
        return b"".join(records)

    def send(self, data: ReadableBuffer, flags: int = 0) -> int:
        """Send as many records as the kernel accepts."""
        sent = 0
        try:
            sent = self.write(data)
            if sent == RECORD_BYTES:  # `write` returns after each record, so there may be more
                with memoryview(data) as view:
                    while sent < min(len(view), MAX_BYTES_PER_SEND):
                        sent += self.write(view[sent:])
        except (ssl.SSLError, ValueError) as error:
            if not sent:
                raise _as_socket_error(error) from None
        return sent

    def shutdown(self, how: int) -> None:
        """Shut down the TCP connection. The inherited method would also turn off encryption."""
        socket.socket.shutdown(self, how)

    def close(self) -> None:
        """Send `close_notify` first. Without it, peers log an error and cannot resume the session."""
        with suppress(OSError, ValueError):
            self.unwrap()
        super().close()


def _as_socket_error(error: Exception) -> OSError:
    """Translate an error of `ssl` to the one that a plain socket would raise."""
    if isinstance(error, _WOULD_BLOCK):
        return BlockingIOError()
    if isinstance(error, ssl.SSLError):
        return ConnectionError(f"TLS: {error_text(error)}")
    return OSError(errno.ENOTCONN, "The socket is closed")


class TlsContext(ssl.SSLContext):
    sslsocket_class = TlsSocket

    async def secure(
        self, plain: socket.socket, *, host: str | None = None, pace: trio.CapacityLimiter | None = None
    ) -> TlsSocket:
        """Take over a non-blocking socket and run the handshake. Close it on OSError or cancellation.

        `host` is the name that an outbound connection asks for (SNI). `pace` limits how many handshakes
        compute before the event loop serves its clients again.
        """
        is_server = self.protocol == ssl.PROTOCOL_TLS_SERVER
        with plain:
            if is_server:
                await trio.lowlevel.wait_readable(plain)  # a silent peer gets no buffers
            sock = self.wrap_socket(plain, is_server, do_handshake_on_connect=False, server_hostname=host)
        assert isinstance(sock, TlsSocket)
        try:
            await _handshake(sock, pace)
        except BaseException:
            sock.close()
            raise
        return sock


async def _handshake(sock: TlsSocket, pace: trio.CapacityLimiter | None) -> None:
    """Run the TLS handshake, holding a token of `pace` for each step. Raises OSError."""
    while True:
        try:
            async with pace or nullcontext():
                sock.do_handshake()
            return
        except ssl.SSLWantReadError:
            await trio.lowlevel.wait_readable(sock)
        except ssl.SSLWantWriteError:
            await trio.lowlevel.wait_writable(sock)
        except ssl.SSLError as error:
            raise _as_socket_error(error) from None
