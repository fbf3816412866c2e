"""The text that explains a failed test: the cluster's state, slow commands and the last log lines."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import closing

from shoal.cli.console.output import escape
from shoal.cli.embedded.process import NodeProcess
from shoal.cli.local.state import log_tail
from shoal.cli.network.blocking import BlockingClient
from shoal.cli.topology.info_fields import parse_info

_TIMEOUT = 5.0
_LOG_LINES = 8
_SLOW_COMMANDS = 5


def describe_nodes(processes: Sequence[NodeProcess]) -> str:
    """Describe the nodes in whatever state they are. One of them adds its view of the cluster."""
    viewer = next((process for process in processes if process.is_responsive), None)
    lines = []
    for process in processes:
        lines.append(f"{process}: {', '.join(_simulated_state(process))}")
        if process.is_responsive:
            try:
                with closing(process.connect(_TIMEOUT)) as client:
                    if process.id:
                        lines += _cluster_state(client, with_view=process is viewer)
                    lines += _slow_commands(client)
            except Exception as problem:  # not only CliError: the failed test may have forbidden sockets
                lines.append(f"  error: {problem}")
        lines += (f"  log: {line}" for line in log_tail(process.node_dir, _LOG_LINES))
    return "\n".join(map(escape, lines))


def _simulated_state(process: NodeProcess) -> Iterator[str]:
    if process.is_responsive:
        yield "running"
    elif process.is_running:
        yield "paused"
    else:
        yield "not running"
    clock = process.clock
    if clock.set_ms is not None:
        yield f"clock {'stopped at' if clock.running_since is None else 'set to'} {clock.set_ms / 1000}"
    if clock.ahead_ms:
        yield f"clock {clock.ahead_ms / 1000} s ahead"
    if process.unreachable:
        yield f"cut off from {' '.join(sorted(map(str, process.unreachable)))}"


def _cluster_state(client: BlockingClient, *, with_view: bool) -> Iterator[str]:
    yield f"  cluster_state: {parse_info(client.call('CLUSTER', 'INFO').text)['cluster_state']}"
    for line in client.call("CLUSTER", "NODES").text.splitlines():
        if with_view or "myself" in line:
            yield f"  node: {line}"


def _slow_commands(client: BlockingClient) -> Iterator[str]:
    for entry in reversed(client.call("SLOWLOG", "GET", _SLOW_COMMANDS).items):
        microseconds, command = entry.items[2:4]
        words = " ".join(word.text for word in command.items)
        yield f"  slow: {int(microseconds.data) / 1000:.1f} ms {words:.200}"
