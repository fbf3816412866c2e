"""The clocks, tasks and connections of one simulated process."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import Future
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from shoal.node.runtime.process.blocking_io import BlockingIo
from shoal.node.runtime.system import System
from tests.sim.nodes import tasks
from tests.sim.nodes.streams import Poller, Stream
from tests.sim.nodes.threads import Thread

if TYPE_CHECKING:
    from tests.sim.nodes.node import Node

UNIX_START_MS = 1_700_000_000_000


class SimulatedSystem(System):
    CancelScope = move_on_after = tasks.CancelScope
    Event = tasks.Event
    Lock = tasks.Lock
    open_nursery = tasks.Nursery
    checkpoint = staticmethod(tasks.checkpoint)
    fail_after = staticmethod(tasks.fail_after)
    sleep = staticmethod(tasks.sleep)
    has_hung_up = staticmethod(Stream.has_hung_up)
    has_undelivered_output = has_unacknowledged_output = staticmethod(Stream.has_undelivered_output)
    wait_readable = staticmethod(Stream.wait_readable)
    wait_writable = staticmethod(Stream.wait_writable)
    needs_heartbeat = False

    def __init__(self, node: Node, poller: Poller) -> None:
        self._node, self._poller, self._scheduler = node, poller, node.network.scheduler
        self.blocking_io = BlockingIo()

    def steady_ms(self) -> int:
        return self._scheduler.now

    def unix_ms(self) -> int:
        return UNIX_START_MS + self._scheduler.now + self._node.clock_skew_ms

    def both_ms(self) -> tuple[int, int]:
        return self.unix_ms(), self._scheduler.now

    def monotonic(self) -> float:
        return self._scheduler.now / 1000

    current_time = monotonic

    def perf_counter_ns(self) -> int:
        return self._scheduler.now * 1_000_000

    async def run_in_thread(self, function: Callable[..., Any], *args: object) -> Any:
        """The runtime's threads only wait for the disk."""
        storage = self._node.storage
        await tasks.sleep(storage.latency_ms / 1000)
        if not storage.is_hung:
            return function(*args)
        thread = Thread(partial(function, *args))
        self._node.process.threads.append(thread)
        while not thread.advance():
            await storage.wait_while_hung()
        return thread.result

    def start_thread(self, function: Callable[[], None]) -> Future[None]:
        """On a working disk, the function ends at once."""
        future: Future[None] = Future()

        def run() -> None:
            try:
                future.set_result(function())
            except OSError as error:
                future.set_exception(error)

        if self._node.storage.is_hung:
            self._node.process.start_thread(run)
        else:
            run()
        return future

    def block_on(self, future: Future[None], seconds: float) -> None:
        self._node.process.block_for(round(1000 * seconds))

    async def dial(self, host: str, port: int, tls: None, *, source_ip: str = "") -> Stream:
        host = self._node.host if host == "127.0.0.1" else host
        stream = Stream(self._node.network.connect(self._node.host, (host, port)), self._poller)
        await stream.wait_connected()
        return stream

    def is_kept_for_files(self, sock: Stream) -> bool:
        return False

    def boot_id(self) -> str:
        return f"boot-{self._node.boots}"

    def mount_id(self, directory: Path) -> str:
        return self._node.storage.mount_id

    def collect_young(self) -> None:
        """All nodes share one interpreter."""

    freeze_existing_objects = collect_young
