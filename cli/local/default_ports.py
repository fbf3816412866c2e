"""Moves a new server off default ports that another program has, such as AirPlay on 7000 or Redis on 6379.

Only a user at a terminal gets this. A script would go on to use the default port, and so the other program.
The server keeps the folder of the default port, where a later `shoal up` finds its cluster.json.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from shoal.cli.console.output import Printer
from shoal.cli.errors import CliError
from shoal.cli.local.choice import UpRequest
from shoal.cli.local.directives import values_of
from shoal.cli.local.inventory import is_same_folder, take_inventory
from shoal.cli.local.ports import EXTRA_PORTS, extra_port, is_open, plain_directive
from shoal.cli.local.state import LocalCluster, default_root
from shoal.cli.network.addresses import BUS_PORT_OFFSET, DEFAULT_PORT, LOCAL_HOST
from shoal.cli.supervisor.port_probe import find_conflict

_SHIFTS = range(100, 3000, 100)
"""The new ports resemble the usual ones, and a cluster has room to grow."""


def avoid_taken_defaults(request: UpRequest, cluster: LocalCluster, printer: Printer) -> LocalCluster:
    """Return the new `cluster` with free ports in place of taken defaults, and tell the user."""
    if request.port is None:
        shift = _choose_shift(request, cluster, _node_ports(cluster), "ports", printer)
        cluster = replace(cluster, ports=tuple(port + shift for port in cluster.ports))
    if _wants_default_plain_port(request, cluster):
        ports = range(cluster.plain_port, cluster.plain_port + len(cluster.ports))
        shift = _choose_shift(request, cluster, ports, "plain ports", printer)
        cluster = replace(cluster, plain_port=cluster.plain_port + shift)
    return cluster


def require_port_if_moved(request: UpRequest, cluster: LocalCluster, directory: Path) -> None:
    """Refuse a script that expects a default port, if its server has left that port to another program."""
    default = request.default_port
    if request.port is None and cluster.ports[0] != default and _is_folder_of(default, directory):
        _refuse_if_taken(request, default, cluster.ports[0], cluster.kind, "--port")
    if _wants_default_plain_port(request, cluster) and cluster.plain_port - DEFAULT_PORT in _SHIFTS:
        _refuse_if_taken(request, DEFAULT_PORT, cluster.plain_port, "cluster's proxy", "--plain-port")


def _refuse_if_taken(request: UpRequest, default: int, port: int, what: str, option: str) -> None:
    if _first_taken(request.host or LOCAL_HOST, [default]):
        raise CliError(
            f"port {default} cannot be used, and the {what} has moved to port {port}; "
            f"add {option} {port}, and give your clients that port"
        )


def _wants_default_plain_port(request: UpRequest, cluster: LocalCluster) -> bool:
    has_directive = plain_directive(cluster) in values_of(request.directives)
    return request.plain and request.plain_port is None and not has_directive


def _is_folder_of(port: int, directory: Path) -> bool:
    with suppress(CliError):  # the user has no home folder
        return is_same_folder(directory, default_root() / str(port))
    return False


def _choose_shift(
    request: UpRequest, cluster: LocalCluster, ports: Sequence[int], use: str, printer: Printer
) -> int:
    """Return how far `ports` must move to be free. If nothing helps, it is 0, and the start will say why."""
    host = request.host or LOCAL_HOST
    taken = _first_taken(host, ports)
    if taken is None:
        return 0
    servers = take_inventory().servers
    if any(server.is_lost and is_open(server.cluster, taken) for server in servers):
        return 0  # an empty server in its place would hide that its data is at risk
    reserved = set(_all_ports(cluster, request.directives))
    for server in servers:  # a stopped one needs its ports again
        reserved.update(_all_ports(server.cluster, server.cluster.directives))
    for shift in _SHIFTS:
        moved = [port + shift for port in ports]
        if reserved.isdisjoint(moved) and _first_taken(host, moved) is None:
            new = "The port is" if cluster.standalone else f"{use.capitalize()} begin at"
            printer.warning(f"Port {taken} is in use. {new} {moved[0]}, also in later starts.")
            return shift
    return 0


def _first_taken(host: str, ports: Collection[int]) -> int | None:
    with suppress(OSError, TypeError):  # the host is invalid, which the start will report
        return next((port for port in ports if find_conflict(host, port)), None)
    return None


def _node_ports(cluster: LocalCluster) -> list[int]:
    """List the client ports, and then the bus ports."""
    bus_ports = [] if cluster.standalone else [port + BUS_PORT_OFFSET for port in cluster.ports]
    return [*cluster.ports, *bus_ports]


def _all_ports(cluster: LocalCluster, directives: Sequence[str]) -> Iterator[int]:
    yield from _node_ports(cluster)
    for directive in EXTRA_PORTS:
        yield from filter(None, (extra_port(directive, cluster, directives, port) for port in cluster.ports))
