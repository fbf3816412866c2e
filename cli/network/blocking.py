"""A blocking client for one server, in RESP2 or RESP3. It does not import trio, so it starts quickly.

Unlike client.py, it keeps the type of every reply and accepts replies of any size, because a user may ask
for anything. Memory still grows only with the bytes that arrive.

hiredis cannot parse for it: it returns a simple string and a bulk string alike, and they print differently.
Nor does it share the parser of replies.py, which must be able to stop after any byte. That makes strings
and arrays about twice as slow, except on the fast path of short_replies.py, which drops their types.
"""

from __future__ import annotations

import re
import select
import socket
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import NoReturn

from shoal.cli.errors import ConnectionLostError, ReplyError
from shoal.cli.network.addresses import Address
from shoal.cli.network.tls import CertificateError, TlsOptions

_MAX_LINE = 1 << 20
_MAX_DEPTH = 128
_MAX_DIGITS = 20
_READ_BYTES = 1 << 20
_CONNECT_TIMEOUT = 5.0
_ONE_LINE_REPLIES = re.compile(rb"(?:[-+:].*\n)*")

Command = Sequence[bytes | str | int]


@dataclass(frozen=True, slots=True)
class Frame:
    """A reply. `kind` is its RESP type character; every null is `_`. A map alternates keys and values."""

    kind: str
    data: bytes = b""
    items: tuple[Frame, ...] = ()

    @property
    def text(self) -> str:
        return self.data.decode("utf-8", "backslashreplace")

    @property
    def integer(self) -> int:
        """The reply as a non-negative integer. Raises ReplyError for anything else."""
        if not (self.data.isdigit() and len(self.data) <= _MAX_DIGITS):
            raise ReplyError(f"the server sent {self.data[:32]!r} instead of a number")
        return int(self.data)

    @property
    def is_error(self) -> bool:
        return self.kind in "-!"

    @property
    def is_cross_slot(self) -> bool:
        return self.is_error and self.data.startswith(b"CROSSSLOT ")

    def checked(self) -> Frame:
        """Return this reply, or raise ReplyError if it is an error."""
        if self.is_error:
            raise ReplyError(self.text)
        return self


_COMMON_REPLIES = {
    line + b"\r\n": Frame(chr(line[0]), line[1:]) for line in (b"+OK", b"+QUEUED", b":0", b":1")
}
"""A bulk load gets millions of these."""


class BlockingClient:
    """A connection to an address or to the path of a Unix socket. Any failure closes it."""

    def __init__(
        self,
        address: Address | str,
        *,
        timeout: float | None = None,
        connect_timeout: float | None = None,
        tls: TlsOptions | None = None,
    ) -> None:
        self.address = address
        if tls is not None and isinstance(address, Address):
            self._socket = _open_tls(address, connect_timeout or _CONNECT_TIMEOUT, tls)
        else:
            self._socket = _open(address, connect_timeout or _CONNECT_TIMEOUT)
        self.set_timeout(timeout)
        self._input = self._socket.makefile("rb")

    @property
    def is_closed(self) -> bool:
        return self._input.closed

    def raw_socket(self) -> socket.socket:
        return self._socket

    def call(self, *command: bytes | str | int) -> Frame:
        """Run one command. Raises ReplyError or ConnectionLostError."""
        self.send(command)
        return self.receive().checked()

    def scan(self, *options: bytes | str | int) -> Iterator[list[bytes]]:
        """Run one full SCAN, and yield the keys of each step."""
        cursor = b"0"
        while True:
            cursor, keys = self.scan_step(cursor, *options)
            yield keys
            if cursor == b"0":
                return

    def scan_step(self, cursor: bytes, *options: bytes | str | int) -> tuple[bytes, list[bytes]]:
        """Return the next cursor and some keys."""
        match self.call("SCAN", cursor, *options).items:
            case (Frame(data=following), Frame(items=keys)):
                return following, [key.data for key in keys]
        raise ReplyError(f"{self.address} sent an invalid reply to SCAN")

    def send(self, *commands: Command) -> None:
        self.send_bytes(b"".join(map(encode_command, commands)))

    def send_bytes(self, data: bytes) -> None:
        try:
            self._socket.sendall(data)
        except BaseException as problem:
            self._fail(problem)

    def receive(self) -> Frame:
        """Wait for the next reply, which may be an error or a push message."""
        try:
            return self._read_frame(0)
        except BaseException as problem:
            self._fail(problem)

    def receive_reply(self) -> Frame:
        """Like `receive`, but skip push messages, such as the invalidations of CLIENT TRACKING."""
        reply = self.receive()
        while reply.kind == ">":
            reply = self.receive()
        return reply

    def receive_available(self) -> Iterator[Frame]:
        """Yield replies until the socket is empty. Some may remain in the buffer."""
        while self.has_input():
            try:
                lines = _ONE_LINE_REPLIES.match(self._input.peek())  # these need no system call each
            except BaseException as problem:
                self._fail(problem)
            assert lines is not None
            for _ in range(lines[0].count(b"\n") or 1):
                yield self.receive()

    def receive_bytes(self) -> bytes:
        """Wait for input, and return it unparsed. None remains in the buffer."""
        try:
            data = self._input.read1(_READ_BYTES)
        except BaseException as problem:
            self._fail(problem)
        if not data:
            self._fail(ConnectionError("the server closed it"))
        return data

    def has_input(self) -> bool:
        """Whether the socket has unread bytes, or the server has closed it."""
        readable, _, _ = select.select([self._socket], [], [], 0)
        return bool(readable)

    def close(self) -> None:
        self._input.close()
        self._socket.close()

    def set_timeout(self, seconds: float | None) -> None:
        self._socket.settimeout(seconds)

    def _fail(self, problem: BaseException) -> NoReturn:
        """Close and raise, even on an interrupt. A late reply would be taken for that of the next command."""
        self.close()
        if isinstance(problem, OSError | ValueError):
            raise ConnectionLostError(f"lost the connection to {self.address}: {problem}") from problem
        raise problem

    def _read_frame(self, depth: int) -> Frame:
        line = self._input.readline(_MAX_LINE)
        if common := _COMMON_REPLIES.get(line):
            return common
        if not line:
            raise ConnectionError("the server closed it")
        kind = chr(line[0])
        rest = line[1:-2]
        if kind not in "+-:,(#_$=!*~>%|" or not line.endswith(b"\r\n") or depth > _MAX_DEPTH:
            raise ValueError(f"{line[:16]!r} is not a valid reply")
        if kind in "+-:,(#_":
            return Frame(kind, rest)
        length = int(rest)
        if length < 0:
            return Frame("_")
        if kind in "$=!":
            data = self._read_string(length)
            return Frame(kind, data[len("txt:") :] if kind == "=" else data)
        items = tuple(self._read_frame(depth + 1) for _ in range(2 * length if kind in "%|" else length))
        is_attribute = kind == "|"  # it annotates the reply that follows
        return self._read_frame(depth + 1) if is_attribute else Frame(kind, items=items)

    def _read_string(self, length: int) -> bytes:
        parts = []
        while length and (part := self._input.read(min(length, _READ_BYTES))):
            parts.append(part)
            length -= len(part)
        if self._input.read(2) != b"\r\n":
            raise ValueError("a string does not end where it should")
        return b"".join(parts)


def encode_command(command: Command) -> bytes:
    """A command as a RESP array of bulk strings."""
    parts = [b"*%d\r\n" % len(command)]
    for argument in command:
        data = argument if isinstance(argument, bytes) else str(argument).encode("utf-8", "surrogateescape")
        parts.append(b"$%d\r\n%b\r\n" % (len(data), data))
    return b"".join(parts)


def _open_tls(address: Address, timeout: float, tls: TlsOptions) -> socket.socket:
    def open_as(name: str) -> socket.socket:
        try:
            with _open(address, timeout) as plain:
                return tls.context.wrap_socket(plain, server_hostname=name)
        except (OSError, ValueError) as problem:
            raise tls.failure(str(address), problem) from problem

    *earlier, last = tls.names_for(address.host)
    for name in earlier:
        with suppress(CertificateError):
            return open_as(name)
    return open_as(last)


def _open(address: Address | str, timeout: float) -> socket.socket:
    try:
        return _open_socket(address, timeout)
    except (OSError, UnicodeError) as problem:
        reason = getattr(problem, "strerror", None) or problem
        raise ConnectionLostError(
            f"cannot connect to {address} ({reason}); is the server running?"
        ) from problem


def _open_socket(address: Address | str, timeout: float) -> socket.socket:
    if isinstance(address, Address) and not address.is_socket:
        sock = socket.create_connection((address.host, address.port), timeout)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return sock
    sock = socket.socket(socket.AF_UNIX)
    try:
        sock.connect(str(address))
    except OSError:
        sock.close()
        raise
    return sock
