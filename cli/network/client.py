"""A minimal client for one server, with authentication, pipelining and a timeout on every operation."""

from __future__ import annotations

import os
import socket
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass

import hiredis
import trio

from shoal.cli.errors import CliError, ConnectionLostError, ReplyError
from shoal.cli.network.addresses import Address
from shoal.cli.network.blocking import encode_command
from shoal.cli.network.command_table import CommandTable
from shoal.cli.network.replies import Limits, MalformedReplyError, Reply, ReplyParser
from shoal.cli.network.tls import TlsOptions, describe_failure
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
    """The login for all nodes. Without a password, no AUTH is sent."""

    user: str | None = None
    password: str | None = None
    options: str = "-a (and --user)"
    """The command-line options that set these credentials, for error messages."""
    tls: TlsOptions | None = None
    on_connect: Callable[[trio.socket.SocketType], None] | None = None
    """Sees each connection before its first byte."""


class Client:
    """An authenticated connection. Tasks may share it; their pipelines run one at a time."""

    def __init__(self, address: Address, stream: trio.SocketStream) -> None:
        self.address = address
        self._tcp_stream = stream
        self._stream: trio.abc.Stream = stream
        self._parser = ReplyParser()
        self._lock = trio.Lock()
        self._ready: list[Reply] = []
        self._database = 0
        self.is_usable = True
        """False after an interrupted call, whose late replies would be mistaken for those of the next."""

    @property
    def peer_ip(self) -> str:
        """The IP address that this connection was made to."""
        return str(self._tcp_stream.socket.getpeername()[0])

    def accept_large_replies(self) -> None:
        """Raise the limits on the size of a reply, for a connection that carries the users' values."""
        self._parser.limits = _LARGE_REPLIES

    async def start_tls(self, tls: TlsOptions, timeout: float) -> None:
        """Encrypt the connection before its first command. Raises CliError."""
        name = tls.sni or self.address.host
        try:
            # `https_compatible` accepts an EOF without `close_notify`. Replies carry their own lengths.
            self._stream = trio.SSLStream(
                self._tcp_stream, tls.context, server_hostname=name, https_compatible=True
            )
            with trio.fail_after(timeout):
                await self._stream.do_handshake()
        except ValueError:
            raise CliError(f"{name!r} is not a host name; check --sni") from None
        except (trio.BrokenResourceError, trio.TooSlowError) as problem:
            raise ConnectionLostError(
                f"TLS with {self.address} failed {describe_failure(problem)}"
            ) from problem

    async def call(self, *command: Argument, timeout: float = CALL_TIMEOUT) -> Reply:
        """Send one command and return its reply. Raises ReplyError or ConnectionLostError."""
        (reply,) = await self.call_many([command], timeout=timeout)
        if isinstance(reply, ReplyError):
            raise reply
        return reply

    async def select(self, database: int) -> None:
        """Send SELECT only for a change, so that a user of database 0 needs no permission for it."""
        if database != self._database:
            await self.call("SELECT", database)
            self._database = database

    async def call_many(self, commands: Pipeline, *, timeout: float = CALL_TIMEOUT) -> list[Reply]:
        """Send a pipeline and return its replies, with errors as values. `timeout` is in seconds."""
        if not commands:
            return []
        async with self._lock:
            return await self._exchange(commands, timeout)

    async def _exchange(self, commands: Pipeline, timeout: float) -> list[Reply]:
        """Send a pipeline and read its replies. A failure or cancellation leaves the client unusable."""
        if not self.is_usable:
            raise ConnectionLostError(f"lost the connection to {self.address}")
        self.is_usable = False
        try:
            with trio.fail_after(timeout):
                await self._stream.send_all(_encode(commands))
                replies = await self._receive(len(commands))
            self.is_usable = True
            return replies
        except trio.TooSlowError:
            raise ConnectionLostError(f"{self.address} did not answer within {timeout:g} seconds") from None
        except (OSError, trio.BrokenResourceError, trio.ClosedResourceError) as problem:
            reason = str(problem) or problem.__cause__  # a TLS stream gives only the cause
            raise ConnectionLostError(f"lost the connection to {self.address}: {reason}") from problem
        except MalformedReplyError as problem:
            raise ConnectionLostError(f"{self.address}: {problem}") from problem

    async def _receive(self, count: int) -> list[Reply]:
        while len(self._ready) < count:
            data = await self._stream.receive_some(_RECEIVE_BYTES)
            if not data:
                why = "".join(f": {last}" for last in self._ready[-1:] if isinstance(last, ReplyError))
                raise ConnectionLostError(f"{self.address} closed the connection{why}")
            self._ready += self._parser.feed(bytes(data))
        replies = self._ready[:count]
        self._ready = self._ready[count:]
        return replies

    def raw_stream(self) -> trio.abc.Stream:
        """Return the socket for traffic other than commands and replies. No reply may be pending."""
        return self._stream

    async def aclose(self) -> None:
        await self._stream.aclose()


def _encode(commands: Pipeline) -> bytes:
    if isinstance(commands, CommandTable):
        return commands.encode()
    try:
        # The stub of hiredis allows only tuples of one item.
        return b"".join(map(hiredis.pack_command, map(tuple, commands)))  # type: ignore[arg-type]
    except (TypeError, UnicodeError):  # hiredis is faster, but refuses an argument that was not UTF-8
        return b"".join(map(encode_command, commands))


async def connect(address: Address, credentials: Credentials, *, timeout: float = CONNECT_TIMEOUT) -> Client:
    """Connect and authenticate. Raises ConnectionLostError or ReplyError with advice for the user."""
    try:
        with trio.fail_after(timeout):
            stream = await trio.open_tcp_stream(address.host, address.port)
    except (socket.gaierror, UnicodeError) as problem:
        reason = problem.strerror if isinstance(problem, socket.gaierror) else "not a host name"
        raise ConnectionLostError(f"cannot find {address.host} ({reason}); check the name") from problem
    except (OSError, trio.TooSlowError) as problem:
        reason = "no answer in time" if isinstance(problem, trio.TooSlowError) else _reason(problem)
        raise ConnectionLostError(
            f"cannot connect to {address} ({reason}); is the server running?"
        ) from problem
    if credentials.on_connect is not None:
        credentials.on_connect(stream.socket)
    connection = Client(address, stream)
    try:
        if credentials.tls is not None:
            await connection.start_tls(credentials.tls, timeout)
        await authenticate(connection, credentials, timeout)
        # Unlike CLIENT SETNAME, this needs no permission. The error of a server without HELLO does no harm.
        await connection.call_many([("HELLO", 2, "SETNAME", TOOL_NAME)], timeout=timeout)
    except BaseException:
        await trio.aclose_forcefully(stream)
        raise
    return connection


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
    """Send AUTH, or PING without a password, and turn a refusal into advice for the user."""
    command: Command = ("PING",)
    if credentials.password is not None:
        user = [credentials.user] if credentials.user is not None else []
        command = ("AUTH", *user, credentials.password)
    try:
        await connection.call(*command, timeout=timeout)
    except ConnectionLostError as error:
        if credentials.tls is not None:  # in TLS 1.3, a server rejects a certificate after the handshake
            raise ConnectionLostError(
                f"TLS with {connection.address} failed {describe_failure(error)}"
            ) from error
        if isinstance(error.__context__, trio.TooSlowError):
            raise
        raise ConnectionLostError(
            f"{error}; the server may still be starting, or if the port uses TLS, add --tls"
        ) from error
    except ReplyError as error:
        if error.code == "NOAUTH":
            raise ReplyError(f"{connection.address} wants a password: add {credentials.options}") from error
        if KnownError.NO_PASSWORD_SET.matches(error):
            raise ReplyError(
                f"{connection.address} has no password: leave out {credentials.options}, and REDISCLI_AUTH"
            ) from error
        if command[0] == "AUTH" and error.code != "DENIED":
            raise ReplyError(
                f"{connection.address} refused the login: {error} Check {credentials.options}."
            ) from error
        if error.code not in {"LOADING", "NOPERM", "MASTERDOWN"}:
            raise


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
