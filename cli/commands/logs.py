"""`shoal logs`: show the logs of local nodes."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

import trio

from shoal.cli.console.output import Printer
from shoal.cli.console.terminal import print_stderr
from shoal.cli.errors import CliError
from shoal.cli.local.log_files import LogLine, files_of, merged
from shoal.cli.local.other_servers import container_advice
from shoal.cli.local.ports import node_at, url_port
from shoal.cli.local.state import load_state, require_state

_POLL_SECONDS = 0.2


async def run_logs(directory: Path, printer: Printer, *, port: int | None, count: int, follow: bool) -> None:
    """Print the last lines of one node, or of all. Following ends when the cluster is deleted."""
    cluster = require_state(directory)
    if port == url_port(cluster, cluster.directives):  # all nodes share that port
        port = None
    elif port is not None:
        port = node_at(cluster, port) or port
    if port not in (None, *cluster.ports):
        raise CliError(f"no node {port} in {directory}; give one of {', '.join(map(str, cluster.ports))}")
    files = {each: files_of(directory, cluster, each) for each in cluster.ports if port in (None, each)}
    with_ports = port is None and not cluster.standalone

    def read(last: int | None) -> list[LogLine]:
        return merged((file for own in files.values() for file in own), last)

    if not cluster.alive and (advice := container_advice("logs", cluster.ports[0])):
        print_stderr(f"These are the logs of a stopped {cluster.kind}. {advice[0]}")
    entries = read(count)
    _print(entries, printer, with_ports=with_ports)
    printer.document({"lines": [{"port": entry.port, "text": entry.text} for entry in entries]})
    while follow and (current := load_state(directory)):
        if with_ports:
            files |= {new: files_of(directory, current, new) for new in current.ports if new not in files}
        _print(read(None), printer, with_ports=with_ports)
        await trio.sleep(_POLL_SECONDS)


def _print(entries: Iterable[LogLine], printer: Printer, *, with_ports: bool) -> None:
    for entry in entries:
        printer.line(f"{entry.port}  {entry.text}" if with_ports else entry.text)
