"""The pages of `metrics-port`, and who may read them."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from http import HTTPStatus

from shoal.node.runtime.http.metrics_page import MetricsPage
from shoal.node.runtime.process.file_limit import MAX_HTTP_CONNECTIONS
from shoal.node.runtime.process.log import Log
from shoal.node.server.metrics.readiness import why_not_primary, why_not_ready
from shoal.node.server.server import Server
from shoal.support.http_server import HttpServer, Page, Response


def build_http_server(server: Server, log: Log) -> HttpServer:
    routes: dict[str, Page] = {
        "/metrics": MetricsPage(server).get,
        "/health": _health,
        "/ready": partial(_probe, why_not_ready, server),
        "/primary": partial(_probe, why_not_primary, server),
    }
    return HttpServer(routes, partial(_refusal, server), log.warning, MAX_HTTP_CONNECTIONS)


async def _health() -> Response:
    """Answer a liveness probe, which succeeds whenever the event loop runs.

    A restart helps neither a node that is loading nor one that is cut off.
    """
    return Response(b"ok\n")


async def _probe(why_not: Callable[[Server], str | None], server: Server) -> Response:
    """Answer with 200, or with 503 and the reason that `why_not` gives."""
    if reason := why_not(server):
        return Response(f"{reason}\n".encode(), HTTPStatus.SERVICE_UNAVAILABLE)
    return Response(b"ok\n")


def _refusal(server: Server, address: str, _host: str) -> str | None:
    """Return why a client at this address may read no page, or None if it may."""
    if server.client_limits.is_protected_from(address):
        return "This node is in protected mode. Set a password, or 'protected-mode no'."
    return None
