"""`shoal ls`: list all local servers. It reads files and processes, and connects to nothing."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import groupby

from shoal.cli.console.output import Json, Printer
from shoal.cli.local.descriptions import url_of
from shoal.cli.local.inventory import LocalServer
from shoal.cli.local.membership import read_membership
from shoal.cli.local.selection import select


async def run_ls(printer: Printer) -> None:
    selection = select()
    servers = selection.inventory.servers
    urls = [url_of(server.directory, server.cluster) for server in servers]
    rows = [
        [
            "*" if server is selection.server else "",
            server.cluster.kind,
            f"{server.cluster.host}:{_as_ranges(server.cluster.ports)}",
            _state_of(server),
            ",".join(str(process.pid) for process in server.cluster.alive) or "-",
            f"{server.directory}{' (gone)' if server.is_lost else ''}",
            *[url or "-"] * any(urls),
        ]
        for server, url in zip(servers, urls, strict=True)
    ]
    if rows:
        printer.table(["", "kind", "ports", "state", "pids", "folder", *["URL"] * any(urls)], rows)
    else:
        printer.line("There is no local server. Start one with shoal up.")
    if selection.server and len(servers) > 1:
        printer.line("* is what shoal status and shoal down mean without a port or --dir.")
    for server in servers:
        if server.is_lost:
            printer.warning(
                f"The folder of {server.name} is gone. To keep the data, first run shoal backup "
                f"{server.cluster.addresses[0]} FOLDER. Stop it with: shoal down --delete {server.options}"
            )
    for problem in selection.inventory.unreadable.values():
        printer.warning(str(problem))
    printer.document({"servers": [_describe(each, is_default=each is selection.server) for each in servers]})


def _state_of(server: LocalServer) -> str:
    cluster = server.cluster
    if not server.is_running:
        return "stopped"
    ports = cluster.ports if server.is_lost else read_membership(server.directory, cluster).ports
    processes = map(cluster.process_of, ports)
    return "running" if all(each.is_alive() and not each.is_paused() for each in processes) else "partial"


def _describe(server: LocalServer, *, is_default: bool) -> Json:
    return {
        "directory": str(server.directory),
        "directory_gone": server.is_lost,
        "standalone": server.cluster.standalone,
        "host": server.cluster.host,
        "ports": server.cluster.ports,
        "state": _state_of(server),
        "pids": [process.pid for process in server.cluster.alive],
        "default": is_default,
        **({"url": url} if (url := url_of(server.directory, server.cluster)) else {}),
    }


def _as_ranges(ports: Sequence[int]) -> str:
    """Format ports as ranges, such as 7000-7005,7010."""
    runs = groupby(enumerate(sorted(ports)), lambda pair: pair[1] - pair[0])
    spans = ([port for _, port in run] for _, run in runs)
    return ",".join(f"{span[0]}-{span[-1]}" if len(span) > 1 else str(span[0]) for span in spans)
