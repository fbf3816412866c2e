"""The ports of local nodes, and whether they are free. A node is named by its `port` or `tls-port`."""

from __future__ import annotations

import errno
import random
import shlex
import socket
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress

from shoal.cli.errors import CliError
from shoal.cli.local.directives import values_of
from shoal.cli.local.inventory import LocalServer, take_inventory
from shoal.cli.local.shared_port import is_sharing
from shoal.cli.local.state import LocalCluster
from shoal.cli.network.addresses import BUS_PORT_OFFSET, DEFAULT_PORT, MAX_PORT, Address
from shoal.cli.supervisor.port_probe import IN_USE, find_conflict
from shoal.cli.topology.databases import PLAIN_PORT, PLAIN_TLS_PORT

_RANDOM_PORTS = range(10_000, 20_000)
"""These ports and their bus ports are below the range that outgoing connections use."""
_ROOM_TO_GROW = 100

METRICS_PORT = "metrics-port"
SENTINEL_PORT = "cluster-sentinel-port"
EXTRA_PORTS = {
    METRICS_PORT: "metrics port",
    SENTINEL_PORT: "Sentinel port",
    PLAIN_PORT: "plain port",
    PLAIN_TLS_PORT: "plain TLS port",
}
"""The directives that need another value on each node, and what they open."""


def metrics_port(cluster: LocalCluster, directives: Sequence[str], port: int) -> int | None:
    return extra_port(METRICS_PORT, cluster, directives, port)


def plain_port(cluster: LocalCluster, port: int) -> int | None:
    """Return the port of a node's proxy for clients without cluster support, if it has one."""
    if cluster.own_plain_ports:
        return dict(zip(cluster.ports, cluster.own_plain_ports, strict=False)).get(port)
    return extra_port(plain_directive(cluster), cluster, cluster.directives, port)


def url_port(cluster: LocalCluster, directives: Sequence[str]) -> int | None:
    """Return the proxy port in the printed URL. It is the first node's, and any other can take it over."""
    return extra_port(plain_directive(cluster), cluster, directives, cluster.ports[0])


def node_at(cluster: LocalCluster, port: int) -> int | None:
    """Return the client port of the node that has `port` as its client port or plain port."""
    return next((own for own in cluster.ports if port in (own, plain_port(cluster, own))), None)


def is_open(cluster: LocalCluster, port: int) -> bool:
    """Whether a running node has this port now."""
    if port == url_port(cluster, cluster.directives) and is_sharing(cluster):
        return True
    return (node := node_at(cluster, port)) is not None and cluster.process_of(node).is_alive()


def closed_ports(cluster: LocalCluster) -> dict[int, Address]:
    """The plain ports that no running node has, by client port."""
    ports = {own: plain_port(cluster, own) for own in cluster.ports}
    return {
        own: Address(cluster.host, port) for own, port in ports.items() if port and not is_open(cluster, port)
    }


def plain_directive(cluster: LocalCluster) -> str:
    return PLAIN_TLS_PORT if cluster.tls else PLAIN_PORT


def extra_port(directive: str, cluster: LocalCluster, directives: Sequence[str], port: int) -> int | None:
    """Return a node's port for one of `EXTRA_PORTS`: the first node's, plus the offset of this node."""
    saved = cluster.plain_port if directive == plain_directive(cluster) else 0
    first = values_of(directives).get(directive, str(saved))
    if not (first.isdecimal() and len(first) <= 5 and int(first)):
        return None  # the node refuses an invalid value
    return int(first) + port - cluster.ports[0]


def find_free_ports(host: str, count: int, *, away_from: int = 0) -> int:
    """Return the first of `count` consecutive free ports. If there are none, starting will say why.

    They leave room for the ports that count on from `away_from`, also if the cluster grows.
    """
    for first in random.sample(_RANDOM_PORTS, 100):
        if abs(first - away_from) < count + _ROOM_TO_GROW:
            continue
        with suppress(CliError):
            ports = tuple(range(first, first + count))
            require_free_ports(LocalCluster(host, ports, count, 0), ports, ())
            break
    return first


def require_free_ports(cluster: LocalCluster, ports: Iterable[int], directives: Sequence[str]) -> None:
    """Raise CliError if one of these nodes could not listen on all of its ports."""
    host = cluster.listens_on
    shared = url_port(cluster, directives)
    for port in ports:
        if not cluster.standalone and port + BUS_PORT_OFFSET > MAX_PORT:
            raise CliError(
                f"port {port} is too high: its bus port would be {port + BUS_PORT_OFFSET}; "
                f"choose a --port below {MAX_PORT - BUS_PORT_OFFSET}"
            )
        _require_free(host, port, "port", _advice(cluster, port), _port_option(cluster))
        if not cluster.standalone:
            _require_free(host, port + BUS_PORT_OFFSET, "bus port", _advice(cluster, port))
        for directive, use in EXTRA_PORTS.items():
            extra = extra_port(directive, cluster, directives, port)
            if extra is None or (directive == METRICS_PORT and "metrics-bind" in values_of(directives)):
                continue
            option = f"--{directive}" if directive in values_of(directives) else "--plain-port"
            if not 0 < extra <= MAX_PORT:
                raise CliError(f"node {port} would get {use} {extra}; choose another {option}")
            is_bus_port = not cluster.standalone and extra - BUS_PORT_OFFSET in cluster.ports
            if extra in cluster.ports or is_bus_port:
                raise CliError(
                    f"node {port} would get {use} {extra}, which the cluster needs for itself; "
                    f"choose a --port and a {option} that are further apart"
                )
            if not (extra == shared and is_sharing(cluster)):
                _require_free(host, extra, use, _extra_advice(extra, option), option)
    if shared and not cluster.alive:  # whichever node starts first opens it
        _require_free(host, shared, "plain port", _extra_advice(shared, "--plain-port"), "--plain-port")


def require_free_socket(values: Mapping[str, str]) -> None:
    """Raise CliError if a server listens on `unixsocket`. The node would take over its clients."""
    path = values.get("unixsocket", "")
    if path.startswith("/"):  # any other is in the node's own folder
        with suppress(OSError), socket.socket(socket.AF_UNIX) as probe:
            probe.setblocking(False)
            if probe.connect_ex(path) in (0, errno.EAGAIN):
                raise CliError(
                    f"another server listens on {path}; stop it, or end the directives with --unixsocket ''"
                )


def _port_option(cluster: LocalCluster) -> str:
    """Say how to choose another port. Without --dir, that would start an empty server in another folder."""
    if cluster.formed and not cluster.alive:
        return f"--port, which keeps the data: shoal up --dir {shlex.quote(cluster.directory)} --port PORT"
    return "--port"


def _advice(cluster: LocalCluster, port: int) -> str:
    """Return the advice for a client port or bus port that is in use."""
    if cluster.formed and cluster.alive and port in cluster.ports:
        return "stop what uses it, or run shoal down and start the cluster with its --dir and another --port"
    if cluster.standalone and port == DEFAULT_PORT and not cluster.formed:
        return (
            "Redis may be running there. Stop it, or run shoal up --standalone --port 6380 "
            "and connect with redis.Redis(port=6380)"
        )
    return f"stop what uses it, or choose another {_port_option(cluster)}"


def _extra_advice(port: int, option: str) -> str:
    """Return the advice for a metrics, Sentinel or proxy port that is in use."""
    if option != "--plain-port":
        return f"stop what uses it, or choose another {option}"
    guess = "Redis may be running there. " if port == DEFAULT_PORT else ""
    return f"each node needs one. {guess}Stop what uses it, or choose another first port with {option}"


def _holder_of(port: int) -> LocalServer | None:
    """The local server that has this port now, as a client port or as a plain one."""
    return next((server for server in take_inventory().servers if is_open(server.cluster, port)), None)


def _require_free(host: str, port: int, use: str, advice: str, option: str = "--port") -> None:
    """Raise CliError if a port cannot be used. Name the local server that holds it, if there is one."""
    try:
        conflict = find_conflict(host, port)
    except (OSError, TypeError) as problem:  # TypeError: a name that cannot be encoded
        if isinstance(problem, TypeError | socket.gaierror) or problem.errno == errno.EADDRNOTAVAIL:
            raise CliError(
                f"{host} is no address of this machine; choose another --host (the data stays)"
            ) from problem
        raise CliError(f"{use} {port} on {host} cannot be used ({problem.strerror}); {advice}") from problem
    if conflict is None:
        return
    if use != "bus port" and (owner := _holder_of(port)):
        advice = (
            f"{owner.describe()}. See shoal ls, stop it with "
            f"shoal down {'--delete ' * owner.is_lost}{owner.options}, or choose another {option}"
        )
    raise CliError(f"{use} {port} on {conflict} cannot be used ({IN_USE}); {advice}")
