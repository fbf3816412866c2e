"""What a node needs from its machine, apart from files: clocks, tasks and outbound connections."""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from concurrent.futures import Future, wait
from pathlib import Path
from typing import TYPE_CHECKING

import trio

from shoal.node.runtime.network.delivery import has_hung_up, has_unacknowledged_output, has_undelivered_output
from shoal.node.runtime.network.dial import dial
from shoal.node.runtime.process import clock, garbage_collector
from shoal.node.runtime.process.blocking_io import BLOCKING_IO
from shoal.node.runtime.process.file_limit import is_kept_for_files
from shoal.node.runtime.process.working_directory import located

if TYPE_CHECKING:
    from shoal.node.dataset.keyspace import Keyspace


class System:
    """The real machine. The simulator passes in a subclass, so code that it runs must use nothing else.

    The members are plain functions, so a call through this class costs no more than a direct one.
    """

    # --- clocks ------------------------------------------------------------------------------------

    both_ms = staticmethod(clock.both_ms)
    steady_ms = staticmethod(clock.steady_ms)
    unix_ms = staticmethod(clock.unix_ms)
    monotonic = staticmethod(time.monotonic)
    perf_counter_ns = staticmethod(time.perf_counter_ns)

    def update_clocks(self, keyspace: Keyspace) -> None:
        """Refresh the time that the server's code reads, for work that starts outside the event loop."""
        keyspace.now_ms, keyspace.steady_ms = self.both_ms()

    # --- tasks -------------------------------------------------------------------------------------

    CancelScope = trio.CancelScope
    Event = trio.Event
    Lock = trio.Lock
    checkpoint = staticmethod(trio.lowlevel.checkpoint)
    current_time = staticmethod(trio.current_time)
    fail_after = staticmethod(trio.fail_after)
    move_on_after = staticmethod(trio.move_on_after)
    open_nursery = staticmethod(trio.open_nursery)
    run_in_thread = staticmethod(trio.to_thread.run_sync)
    sleep = staticmethod(trio.sleep)

    def start_thread(self, function: Callable[[], None]) -> Future[None]:
        """Run a function in a thread that does not keep the process from exiting."""
        future: Future[None] = Future()

        def run() -> None:
            try:
                function()
            except BaseException as error:
                future.set_exception(error)
            else:
                future.set_result(None)

        try:
            trio.lowlevel.start_thread_soon(run, lambda outcome: None)
        except RuntimeError:  # the process may not start another thread
            run()
        return future

    def block_on(self, future: Future[None], seconds: float) -> None:
        """Block the event loop until the thread has finished, or for at most this long."""
        wait([future], seconds)

    # --- the network -------------------------------------------------------------------------------

    dial = staticmethod(dial)
    has_hung_up = staticmethod(has_hung_up)
    has_unacknowledged_output = staticmethod(has_unacknowledged_output)
    has_undelivered_output = staticmethod(has_undelivered_output)
    is_kept_for_files = staticmethod(is_kept_for_files)
    wait_readable = staticmethod(trio.lowlevel.wait_readable)
    wait_writable = staticmethod(trio.lowlevel.wait_writable)

    # --- the process -------------------------------------------------------------------------------

    def boot_id(self) -> str:
        """Return an ID that changes whenever the machine restarts. Empty where the system has none."""
        try:
            return Path("/proc/sys/kernel/random/boot_id").read_text(encoding="ascii").strip()
        except OSError:
            return ""

    def mount_id(self, directory: Path) -> str:
        """Return an ID that changes whenever a directory's file system is mounted again, or else "".

        Linux gives each mounted ext4 or XFS an entry in sysfs, whose inode number it never reuses. The
        number in /proc/self/mountinfo would not do: it is reused, and differs in each container.
        """
        try:
            device = located(directory).stat().st_dev
            name = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}").readlink().name
            return "".join(str(entry.stat().st_ino) for entry in Path("/sys/fs").glob(f"*/{name}"))
        except OSError:
            return ""

    needs_heartbeat = True
    """Whether commands take time, so that a thread must cover for a long one."""
    blocking_io = BLOCKING_IO
    collect_young = staticmethod(garbage_collector.collect_young)
    freeze_existing_objects = staticmethod(garbage_collector.freeze_existing_objects)


SYSTEM = System()


async def let_links_read(system: System = SYSTEM) -> None:
    """Return when every task whose socket is readable now has run.

    One checkpoint is too few: trio wakes those tasks together with the caller, and runs them in any order.
    """
    await system.checkpoint()
    await system.checkpoint()
