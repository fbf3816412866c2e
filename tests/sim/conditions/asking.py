"""Runs the real `shoal why` against simulated nodes, and the command that it prints."""

import shlex
from types import SimpleNamespace
from unittest.mock import patch

from shoal.cli.observe import observer, reader
from tests.sim.nodes.tool import run_tool


def explain(cluster, node, **options):
    """Return the document of `shoal why cluster --json`."""
    clock = SimpleNamespace(time=lambda: cluster.scheduler.now / 1000)
    with patch.object(reader, "time", clock), patch.object(observer, "time", clock):
        return run_tool(cluster, "why cluster", first=node, **options)[1]


def why(cluster, node, **options):
    """Return the first finding or caution of each cause."""
    document = explain(cluster, node, **options)
    return {each["cause"]: each for each in reversed(document["findings"] + document["cautions"])}


def run_remedy(cluster, node, **options):
    """Run the one command that `shoal why` prints, and return its exit status."""
    document = explain(cluster, node, **options)
    assert document["command"], f"no command for {document['findings']}"
    return run_line(cluster, document["command"], **options)


def run_line(cluster, line, **options):
    """Run a printed command line, and return its exit status."""
    first, _, rest = line.partition(" && ")
    if rest:
        return run_line(cluster, first, **options) or run_line(cluster, rest, **options)
    nodes = {"{}:{}".format(*each.address): each for each in cluster.alive}
    match shlex.split(line):
        case ["shoal", "cli", "-h", host, "-p", port, *words]:
            cluster.ask(nodes[f"{host}:{port}"], *words)
            return 0
        case ["shoal", command, seed, *arguments]:
            return run_tool(cluster, command, *arguments, first=nodes[seed], **options)[0]
    raise AssertionError(f"{line!r} is no command")
