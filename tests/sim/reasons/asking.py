"""Runs the real `shoal why` against simulated nodes."""

from types import SimpleNamespace
from unittest.mock import patch

from shoal.cli.observe import observer, reader
from tests.sim.nodes.tool import run_tool


def why(cluster, node, **options):
    """The findings and the cautions, by cause."""
    clock = SimpleNamespace(time=lambda: cluster.scheduler.now / 1000)
    with patch.object(reader, "time", clock), patch.object(observer, "time", clock):
        _, document = run_tool(cluster, "why cluster", first=node, **options)
    return {each["cause"]: each for each in document["cautions"] + document["findings"]}
