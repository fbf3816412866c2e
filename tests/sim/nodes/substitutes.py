"""Everything that the simulator replaces in the runtime's modules.

The substitutes are in place only while a simulated process runs, so other tests are not affected.
"""

from __future__ import annotations

from collections.abc import Callable
from importlib import import_module
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

import trio

from shoal.node.runtime.network.heartbeat import Heartbeat
from tests.sim.nodes import tasks
from tests.sim.nodes.streams import Stream

if TYPE_CHECKING:
    from tests.sim.nodes.process import Process

UNIX_START_MS = 1_700_000_000_000

BETWEEN_PROCESSES: Any = object()
"""Switching to this keeps the substitutes in place, which makes the following switches cheaper."""

running: Process | None = None


def _do_nothing(*arguments: object) -> None:
    pass


async def _return_at_once(*arguments: object) -> None:
    pass


def _steady_ns() -> int:
    return running.scheduler.now * 1_000_000


def _unix_ns() -> int:
    return (UNIX_START_MS + running.scheduler.now + running.node.clock_skew_ms) * 1_000_000


def seconds() -> float:
    return running.scheduler.now / 1000


async def _run_in_thread(function: Callable[..., Any], *args: object) -> Any:
    """The runtime's threads only wait for the disk."""
    await tasks.sleep(running.node.storage.latency_ms / 1000)
    return function(*args)


async def _dial(host: str, port: int, tls: None, *, source_ip: str = "") -> Stream:
    stream = Stream(running.node.network.connect(running.node.host, (host, port)), running.poller)
    await stream.wait_connected()
    return stream


class _HeartbeatWithoutThread(Heartbeat):
    """The thread covers for long commands, and a simulated command takes no time."""

    start = _do_nothing


_SUBSTITUTES = {
    "trio": SimpleNamespace(
        CancelScope=tasks.CancelScope,
        Event=tasks.Event,
        Lock=tasks.Lock,
        TooSlowError=trio.TooSlowError,
        current_time=seconds,
        fail_after=tasks.fail_after,
        move_on_after=tasks.CancelScope,
        open_nursery=tasks.Nursery,
        sleep=tasks.sleep,
        lowlevel=SimpleNamespace(
            checkpoint=tasks.checkpoint, wait_readable=Stream.wait_readable, wait_writable=_return_at_once
        ),
        to_thread=SimpleNamespace(run_sync=_run_in_thread),
    ),
    "dial": _dial,
    "time": SimpleNamespace(monotonic=seconds),
    "time_ns": _unix_ns,
    "monotonic_ns": _steady_ns,
    "perf_counter": seconds,
    "perf_counter_ns": _steady_ns,
    "_STARTED_AHEAD_NS": 0,
    "Heartbeat": _HeartbeatWithoutThread,
    "look_up_hostnames": _return_at_once,
    "collect_young": _do_nothing,
    "freeze_existing_objects": _do_nothing,
}
_MODULES = (
    "cluster_driver",
    "migration_driver",
    "node",
    "disk.aof_appender",
    "disk.aof_loader",
    "disk.disk_sync_io",
    "disk.loading",
    "disk.rdb_saver",
    "disk.slices",
    "network.cluster_bus",
    "network.migrate_connections",
    "network.migrate_exchange",
    "network.primary_connection",
    "network.reactor",
    "process.clock",
)
_PLACES = [
    (namespace, name, namespace[name], substitute)
    for namespace in (vars(import_module(f"shoal.node.runtime.{module}")) for module in _MODULES)
    for name, substitute in _SUBSTITUTES.items()
    if name in namespace
]


def switch_to(process: Process | None) -> Process | None:
    """Make `process` the running one, or restore the runtime with None. Returns the previous one."""
    global running
    previous, running = running, process
    if process is None:
        for namespace, name, original, _ in _PLACES:
            namespace[name] = original
    elif previous is None:
        for namespace, name, _, substitute in _PLACES:
            namespace[name] = substitute
    return previous
