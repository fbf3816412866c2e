"""Reads the request of `cli/local/shared_port.py`.

It is a variable and no directive, so that the server of an earlier release ignores it.
"""

from __future__ import annotations

import os
from typing import NamedTuple

from shoal.node.server.config.config import Config


class SharingRequest(NamedTuple):
    attribute: str
    """That of the directive with the node's own port of the same kind."""
    port: int
    path: str
    """The Unix socket at which the nodes meet. It tells one cluster from another."""


def sharing_request() -> SharingRequest | None:
    match os.environ.get("SHOAL_SHARED_PORT", "").split(" ", 2):
        case ["cluster-plain-port" | "cluster-plain-tls-port" as directive, port, path] if port.isdecimal():
            return SharingRequest(directive.replace("-", "_"), int(port), path)
    return None


def unshared_port(config: Config, attribute: str) -> int:
    """The port of a directive, or 0 if it is the shared one."""
    port, request = int(getattr(config, attribute)), sharing_request()
    return 0 if request and (request.attribute, request.port) == (attribute, port) else port
