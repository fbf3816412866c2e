"""A minimal client for one server, with authentication, pipelining and a timeout on every operation."""

from __future__ import annotations

import os
import socket
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from math import inf

import hiredis
import trio

from shoal.cli.errors import CliError, ConnectionLostError, ReplyError
from shoal.cli.network.addresses import LOCAL_HOST, Address
from shoal.cli.network.blocking import encode_command
from shoal.cli.network.command_table import CommandTable
from shoal.cli.network.replies import Limits, MalformedReplyError, Reply, ReplyParser, SkippedReply
from shoal.cli.network.tls import CertificateError, TlsOptions
from shoal.cli.tasks import for_each
from shoal.support.error_texts import KnownError
from shoal.support.releases import TOOL_NAME

Argument = bytes | str | int
Command = Sequence[Argument]
Pipeline = Sequence[Command] | CommandTable

CONNECT_TIMEOUT = 5.0
CALL_TIMEOUT = 15.0
_RECEIVE_BYTES = 65536
_LARGE_REPLIES = Limits(bulk=4 << 30, total=5 << 30, elements=1 << 30)


@dataclass(frozen=True, slots=True)
class Credentials:
    """How to connect to all nodes of one server or cluster. Without a password, no AUTH is sent."""

    user: str | None = None
    password: str | None = field(default=None, repr=False)
    tls: TlsOptions | None = None
    on_connect: Callable[[trio.socket.SocketType], None] | None = None
    """Sees each connection before its first byte."""
    may_be_user: bool = False
    """Whether the password is a URL's lone word. A server without a password shows that it is a user."""
    connect_timeout: float = CONNECT_TIMEOUT
    side: str = ""
    """What messages call the server if the command has two, such as "the source"."""
    prefix: str = "--"
    """How the command-line options for this server begin."""

    @property
    def options(self) -> str:
        """The command-line options that set the login."""
        return "-a (and --user)" if self.prefix == "--" else f"{self.prefix}pass (and {self.prefix}user)"

    def name(self, address: Address) -> str:
        return f"{self.side} {address}".lstrip()


class Client:
    """An authenticated connection. Tasks may share it; their pipelines run one at a time."""

    def __init__(self, address: Address, stream: trio.SocketStream) -> None:
        self.address = address
        self._tcp_stream = stream
        self._stream: trio.abc.Stream = stream
        self._parser = ReplyParser()
        self._lock = trio.Lock()
        self._ready: list[Reply] = []
        self.database = 0
        self.is_usable = True
        """False after an interrupted call, whose late replies would be mistaken for those of the next."""

    @property
    def peer_ip(self) -> str:
        """The IP address that this connection was made to."""
        return LOCAL_HOST if self.address.is_socket else str(self._tcp_stream.socket.getpeername()[0])

    def accept_large_replies(self) -> None:
        """Raise the limits on the size of a reply, for a connection that carries the users' values."""
        self._parser.limits = _LARGE_REPLIES

    async def start_tls(self, tls: TlsOptions, name: str, timeout: float) -> None:
        """Encrypt the connection before its first command, and verify the server against `name`."""
        try:
            # `https_compatible` accepts an EOF without `close_notify`. Replies carry their own lengths.
            self._stream = trio.SSLStream(
                self._tcp_stream, tls.context, server_hostname=name, https_compatible=True
            )
            with trio.fail_after(timeout):
                await self._stream.do_handshake()
        except ValueError:
            raise CliError(f"{name!r} is not a host name; check {tls.prefix}sni") from None

    async def call(self, *command: Argument, timeout: float = CALL_TIMEOUT) -> Reply:
        """Send one command and return its reply. Raises ReplyError or ConnectionLostError."""
        (reply,) = await self.call_many([command], timeout=timeout)
        if isinstance(reply, ReplyError):
            raise reply
        return reply

    async def select(self, database: int) -> None:
        """Send SELECT only for a change, so that a user of database 0 needs no permission for it."""
        if database != self.database:
            await self.call("SELECT", database)
            self.database = database

    async def call_many(
        self, commands: Pipeline, *, timeout: float = CALL_TIMEOUT, max_bytes: float = inf
    ) -> list[Reply]:
        """Send a pipeline and return its replies, with errors as values. `timeout` is in seconds.

        The values that arrive after the first `max_bytes` become `SkippedReply`.
        """
        if not commands:
            return []
        async with self._lock:
            return await self._exchange(commands, timeout, max_bytes)

    async def _exchange(self, commands: Pipeline, timeout: float, max_bytes: float) -> list[Reply]:
        """Send a pipeline and read its replies. A failure or cancellation leaves the client unusable."""
        if not self.is_usable:
            raise ConnectionLostError(f"lost the connection to {self.address}")
        self.is_usable = False
        try:
            with trio.fail_after(timeout):
                await self._stream.send_all(_encode(commands))
                replies = await self._receive(len(commands), max_bytes)
            self.is_usable = True
            return replies
        except trio.TooSlowError:
            raise ConnectionLostError(f"{self.address} did not answer within {timeout:g} seconds") from None
        except (OSError, trio.BrokenResourceError, trio.ClosedResourceError) as problem:
            reason = str(problem) or problem.__cause__  # a TLS stream gives only the cause
            raise ConnectionLostError(f"lost the connection to {self.address}: {reason}") from problem
        except MalformedReplyError as problem:
            raise ConnectionLostError(f"{self.address}: {problem}") from problem

    async def _receive(self, count: int, max_bytes: float) -> list[Reply]:
        self._parser.longest_kept = max_bytes
        while len(self._ready) < count:
            data = await self._stream.receive_some(_RECEIVE_BYTES)
            if not data:
                why = "".join(f": {last}" for last in self._ready[-1:] if isinstance(last, ReplyError))
                raise ConnectionLostError(f"{self.address} closed the connection{why}")
            max_bytes -= len(data)
            parsed = self._parser.feed(bytes(data))
            self._ready += parsed if max_bytes >= 0 else map(_skipped, parsed)
        replies = self._ready[:count]
        self._ready = self._ready[count:]
        return replies

    def raw_stream(self) -> trio.abc.Stream:
        """Return the socket for traffic other than commands and replies. No reply may be pending."""
        return self._stream

    async def aclose(self) -> None:
        await self._stream.aclose()


def _skipped(reply: Reply) -> Reply:
    if isinstance(reply, list):
        return SkippedReply(sum(len(item) for item in reply if isinstance(item, bytes)))
    return SkippedReply(len(reply)) if isinstance(reply, bytes) else reply


def _encode(commands: Pipeline) -> bytes:
    if isinstance(commands, CommandTable):
        return commands.encode()
    try:
        # The stub of hiredis allows only tuples of one item.
        return b"".join(map(hiredis.pack_command, map(tuple, commands)))  # type: ignore[arg-type]
    except (TypeError, UnicodeError):  # hiredis is faster, but refuses an argument that was not UTF-8
        return b"".join(map(encode_command, commands))


async def connect(address: Address, credentials: Credentials, *, timeout: float | None = None) -> Client:
    """Connect and authenticate. Raises ConnectionLostError or ReplyError with advice for the user."""
    timeout = timeout or credentials.connect_timeout
    *earlier, last = credentials.tls.names_for(address.host) if credentials.tls else [""]
    for name in earlier:
        with suppress(CertificateError):
            return await _connect(address, credentials, name, timeout)
    return await _connect(address, credentials, last, timeout)


async def _connect(address: Address, credentials: Credentials, tls_name: str, timeout: float) -> Client:
    stream = await _open_stream(address, credentials.name(address), timeout)
    if credentials.on_connect is not None:
        credentials.on_connect(stream.socket)
    connection = Client(address, stream)
    if credentials.connect_timeout < CONNECT_TIMEOUT:  # as in redis-py, a short one is only for TCP
        timeout = CONNECT_TIMEOUT
    try:
        if credentials.tls is not None:
            try:
                await connection.start_tls(credentials.tls, tls_name, timeout)
            except (trio.BrokenResourceError, trio.TooSlowError) as problem:
                raise credentials.tls.failure(credentials.name(address), problem) from problem
        await authenticate(connection, credentials, timeout)
        # Unlike CLIENT SETNAME, this needs no permission. The error of a server without HELLO does no harm.
        await connection.call_many([("HELLO", 2, "SETNAME", TOOL_NAME)], timeout=timeout)
    except BaseException:
        await trio.aclose_forcefully(stream)
        raise
    return connection


async def _open_stream(address: Address, server: str, timeout: float) -> trio.SocketStream:
    try:
        with trio.fail_after(timeout):
            if address.is_socket:
                return await trio.open_unix_socket(address.host)
            return await trio.open_tcp_stream(address.host, address.port)
    except (socket.gaierror, UnicodeError) as problem:
        reason = problem.strerror if isinstance(problem, socket.gaierror) else "not a host name"
        host = server.removesuffix(str(address)) + address.host
        raise ConnectionLostError(f"cannot find {host} ({reason}); check the name") from problem
    except (OSError, trio.TooSlowError) as problem:
        reason = "no answer in time" if isinstance(problem, trio.TooSlowError) else _reason(problem)
        raise ConnectionLostError(
            f"cannot connect to {server} ({reason}); is the server running?"
        ) from problem


@asynccontextmanager
async def connected(address: Address, credentials: Credentials) -> AsyncIterator[Client]:
    """Like `connect`, but closes the connection at the end of the block."""
    connection = await connect(address, credentials)
    try:
        yield connection
    finally:
        await connection.aclose()


async def resolve(host: str) -> set[str]:
    """Return the IP addresses of a host. The set is empty if the name is unknown."""
    try:
        found = await trio.socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
    except (OSError, UnicodeError):
        return set()
    return {str(address[0]) for *_, address in found}


async def authenticate(connection: Client, credentials: Credentials, timeout: float = CALL_TIMEOUT) -> None:
    """Send AUTH, or PING without a password, and turn a refusal into advice for the user.

    Any other error to PING, such as LOADING or MISCONF, shows that the server is up.
    """
    server = credentials.name(connection.address)
    command: Command = ("PING",)
    if credentials.password is not None:
        user = [credentials.user] if credentials.user is not None else []
        command = ("AUTH", *user, credentials.password)
    try:
        await connection.call(*command, timeout=timeout)
    except ConnectionLostError as error:
        if credentials.tls is not None:  # in TLS 1.3, a server rejects a certificate after the handshake
            raise credentials.tls.failure(server, error) from error
        text = str(error).replace(str(connection.address), server, 1)
        if not isinstance(error.__context__, trio.TooSlowError):
            text += (
                f"; the server may still be starting, or if the port uses TLS, add {credentials.prefix}tls"
            )
        raise ConnectionLostError(text) from error
    except ReplyError as error:
        if error.code == "NOAUTH":
            raise ReplyError(f"{server} wants a password: add {credentials.options}") from error
        if error.code == "DENIED" or KnownError.TOO_MANY_CLIENTS.matches(error):
            raise ReplyError(f"{error} (on {server})") from error
        if KnownError.NO_PASSWORD_SET.matches(error):
            if credentials.may_be_user:
                return
            variable = ", and REDISCLI_AUTH" if credentials.prefix == "--" else ""
            raise ReplyError(
                f"{server} has no password: leave out {credentials.options}{variable}"
            ) from error
        if command[0] == "AUTH":
            reason = str(error).partition(", with args")[0]  # a server without AUTH repeats the password
            raise ReplyError(f"{server} refused the login: {reason} Check {credentials.options}.") from None


def _reason(problem: BaseException) -> str:
    """Extract the operating system's error text, even from trio's group of failures for several addresses."""
    while isinstance(problem.__cause__, BaseException):
        problem = problem.__cause__
    if isinstance(problem, BaseExceptionGroup):
        problem = problem.exceptions[0]
    if isinstance(problem, OSError) and problem.errno:
        return os.strerror(problem.errno)
    return str(problem)


Links = Mapping[Address, Client]
"""Connections to several nodes."""


@asynccontextmanager
async def open_links(addresses: Sequence[Address], credentials: Credentials) -> AsyncIterator[Links]:
    """Connect to all addresses concurrently."""
    links: dict[Address, Client] = {}

    async def open_one(address: Address) -> None:
        links[address] = await connect(address, credentials)

    try:
        await for_each(list(addresses), open_one)
        yield links
    finally:
        with trio.CancelScope(shield=True):
            for link in links.values():
                await link.aclose()
