"""A small HTTP server that answers one GET or HEAD request per connection.

It serves a node's `metrics-port` and `shoal dashboard`.

Peers are not authenticated, so everything is bounded: the number of connections, their lifetime and the size
of a request. At the limit, a new connection replaces the oldest. If it had to wait instead, a few idle
connections could fail a liveness probe and get the node killed.
"""

from __future__ import annotations

import socket
import traceback
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from http import HTTPStatus
from urllib.parse import unquote_to_bytes

import h11
import trio

from shoal.support.lazy_dataclasses import dataclass

MAX_REQUEST_BYTES = 16 * 1024
CONNECTION_SECONDS = 10
_ACCEPT_RETRY_SECONDS = 0.1


@dataclass(frozen=True, slots=True)
class Response:
    body: bytes
    status: HTTPStatus = HTTPStatus.OK
    content_type: str = "text/plain; charset=utf-8"


Page = Callable[[], Awaitable[Response]]
QueryPage = Callable[[bytes], Awaitable[Response]]
"""A page that gets the URL's query, percent-decoded."""


class HttpServer:
    """Serves `routes`, which maps paths to pages, and `query_routes`.

    `refusal` takes the peer's address and the Host header, and says why the request is not allowed.
    The reply to an unknown path lists the routes. If some are secret, give a `hint` to show instead.
    """

    def __init__(
        self,
        routes: Mapping[str, Page],
        refusal: Callable[[str, str], str | None],
        warn: Callable[[str], None],
        max_connections: int,
        *,
        hint: str = "",
        query_routes: Mapping[str, QueryPage] | None = None,
    ) -> None:
        self._hint = hint or f"Try {', '.join(routes)}"
        self._routes, self._refusal, self._warn = routes, refusal, warn
        self._query_routes = query_routes or {}
        self._max_connections = max_connections
        self._connections: list[trio.CancelScope] = []
        """Oldest first."""

    async def serve(self, listening: socket.socket) -> None:
        """Accept one connection per pass of the scheduler, so that a flood cannot crowd out clients."""
        listener = trio.socket.from_stdlib_socket(listening)
        async with trio.open_nursery() as nursery:
            while True:
                try:
                    sock, (ip, port, *_) = await listener.accept()
                except OSError:  # usually a lack of file descriptors
                    await trio.sleep(_ACCEPT_RETRY_SECONDS)
                else:
                    nursery.start_soon(
                        self._run_connection, sock, f"[{ip}]:{port}" if ":" in ip else f"{ip}:{port}"
                    )

    async def _run_connection(self, sock: trio.socket.SocketType, address: str) -> None:
        if len(self._connections) >= self._max_connections:
            self._connections.pop(0).cancel()
        with sock, trio.move_on_after(CONNECTION_SECONDS) as scope, suppress(trio.BrokenResourceError):
            self._connections.append(scope)
            await self._exchange(trio.SocketStream(sock), address)
        if scope in self._connections:
            self._connections.remove(scope)

    async def _exchange(self, stream: trio.SocketStream, address: str) -> None:
        request = await _read_request(stream)
        if isinstance(request, HTTPStatus):
            response, wants_body = _error(request), True
        else:
            response, wants_body = await self._respond(request, address), request.method != b"HEAD"
        await stream.send_all(_encode_head(response) + (response.body if wants_body else b""))

    async def _respond(self, request: h11.Request, address: str) -> Response:
        if reason := self._refusal(address, dict(request.headers).get(b"host", b"").decode("latin-1")):
            return Response(f"{reason}\n".encode(), HTTPStatus.FORBIDDEN)
        path, _, query = request.target.decode("latin-1").partition("?")
        if path not in self._routes and path not in self._query_routes:
            return Response(f"Not Found. {self._hint}\n".encode(), HTTPStatus.NOT_FOUND)
        if request.method not in (b"GET", b"HEAD"):
            return _error(HTTPStatus.METHOD_NOT_ALLOWED)
        try:
            if path in self._query_routes:
                return await self._query_routes[path](unquote_to_bytes(query))
            return await self._routes[path]()
        except Exception:  # a page only reads, so its failure must not end the process
            self._warn(f"The page {path} failed: {traceback.format_exc()}")
            return _error(HTTPStatus.INTERNAL_SERVER_ERROR)


async def _read_request(stream: trio.SocketStream) -> h11.Request | HTTPStatus:
    """Return the request line and headers, or what is wrong with them. A body is ignored."""
    protocol, room = h11.Connection(h11.SERVER), MAX_REQUEST_BYTES
    while room:
        data = await stream.receive_some(room)
        room -= len(data)
        protocol.receive_data(data)
        try:
            event = protocol.next_event()
        except h11.RemoteProtocolError as error:
            return HTTPStatus(error.error_status_hint)
        if event is not h11.NEED_DATA:
            return event if isinstance(event, h11.Request) else HTTPStatus.BAD_REQUEST
    return HTTPStatus.REQUEST_HEADER_FIELDS_TOO_LARGE


def _error(status: HTTPStatus) -> Response:
    return Response(f"{status.phrase}\n".encode(), status)


def _encode_head(response: Response) -> bytes:
    """Return the status line and the headers."""
    return (
        f"HTTP/1.1 {response.status.value} {response.status.phrase}\r\n"
        f"Content-Type: {response.content_type}\r\n"
        f"Content-Length: {len(response.body)}\r\n"
        "X-Content-Type-Options: nosniff\r\nX-Frame-Options: DENY\r\n"
        "Allow: GET, HEAD\r\nCache-Control: no-store\r\nConnection: close\r\n\r\n"
    ).encode()
