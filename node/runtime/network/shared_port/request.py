"""Reads the requests of `cli/local/shared_port.py` that all nodes of a local cluster listen on one port.

That is a plain port, or the *primary endpoint*, on which only the current primary accepts. The requests are
environment variables instead of directives, because they hold only for one start.
"""

from __future__ import annotations

import os
from typing import NamedTuple

from shoal.node.server.config.config import Config


class SharingRequest(NamedTuple):
    attribute: str
    """Name of the Config attribute for this node's plain port."""
    port: int
    path: str
    """The Unix socket at which the nodes meet. It tells one cluster from another."""


class EndpointRequest(NamedTuple):
    """The port of the primary endpoint, and the Unix socket through which the nodes share it."""

    port: int
    path: str


def primary_endpoint_request() -> EndpointRequest | None:
    """Parse SHOAL_PRIMARY_ENDPOINT, which is "PORT PATH". None if it is unset or invalid."""
    port, _, path = os.environ.get("SHOAL_PRIMARY_ENDPOINT", "").partition(" ")
    return EndpointRequest(int(port), path) if port.isdecimal() else None


def sharing_request() -> SharingRequest | None:
    """Parse SHOAL_SHARED_PORT, which is "DIRECTIVE PORT PATH". None if it is unset or invalid."""
    match os.environ.get("SHOAL_SHARED_PORT", "").split(" ", 2):
        case ["cluster-plain-port" | "cluster-plain-tls-port" as directive, port, path] if port.isdecimal():
            return SharingRequest(directive.replace("-", "_"), int(port), path)
    return None


def unshared_port(config: Config, attribute: str) -> int:
    """The port of a directive, or 0 if it is the shared one."""
    port = int(getattr(config, attribute))
    request = sharing_request()
    return 0 if request and (request.attribute, request.port) == (attribute, port) else port
