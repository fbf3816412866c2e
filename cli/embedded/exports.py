"""The values that `shoal run --env` and pytest's `--shoal-env` can put into an environment variable."""

from __future__ import annotations

from urllib.parse import urlsplit

from shoal.cli.embedded.group import NodeGroup
from shoal.cli.embedded.single_shard import SingleShard

FIELDS = ("url", "host", "port", "nodes", "sentinel", "cacert")
"""The first three describe the endpoint that the application uses. The others describe the whole group."""


def read_field(field: str, group: NodeGroup, url: str) -> str:
    """Return one of `FIELDS` for a running group and the URL of its endpoint. Raises ValueError."""
    addresses = [f"{node.host}:{node.port}" for node in group.nodes]
    match field:
        case "url":
            return url
        case "host":
            return str(urlsplit(url).hostname)
        case "port":
            return str(urlsplit(url).port)
        case "nodes":
            return ",".join(addresses)
        case "sentinel":
            if not isinstance(group, SingleShard):
                raise ValueError("only a single shard has a sentinel")
            return addresses[-1]  # the first node is the primary, which a test is likely to kill
        case "cacert":
            if group.cacert is None:
                raise ValueError("only a server with TLS has a cacert")
            return group.cacert
    raise ValueError(f"a variable can hold one of {', '.join(FIELDS)}, not {field!r}")
