"""Ends the process after an error that may have left the dataset half changed.

How it arises: an allocation fails, or a bug raises an exception in a write or in a task.
What goes wrong without the rule: while the exception unwinds, other tasks still reply and save. And trio
needs memory to cancel them. If that fails in the task that runs its callbacks, `trio.run` waits for ever for
one of them, while the node's sockets stay open.
The rule: nothing unwinds. The node logs one line and exits, which to its files and replicas is a kill.
"""

from __future__ import annotations

import mmap
import os
import traceback
from collections.abc import Awaitable, Callable
from typing import NoReturn, TypeVar

import trio

from shoal.node.persistence.errors import RdbError
from shoal.node.runtime.disk.aof_appender import CannotPersist
from shoal.node.runtime.disk.aof_loader import LoadingFailed
from shoal.node.runtime.process.log import Log
from shoal.node.server.state.context import CannotContinue

T = TypeVar("T")
Stop = Callable[[str, BaseException], NoReturn]

RESERVE_BYTES = 4 * 1024 * 1024
LOGGED_FRAMES = 4
ORDERLY = (CannotPersist, LoadingFailed, RdbError)
"""The errors for which `startup.py` has an exit of its own."""


class FatalErrors:
    """Implements `ServerContext.stop` for a real process."""

    def __init__(self, log: Log, save_acknowledged: Callable[[], None]) -> None:
        self._log = log
        self._save_acknowledged = save_acknowledged
        """Writes the acknowledged commands that are still in the AOF's buffer."""
        self._reserve = mmap.mmap(-1, RESERVE_BYTES, flags=mmap.MAP_PRIVATE)
        """Address space for the last line. It is never touched, so it takes no memory."""

    def stop(self, place: str, error: BaseException) -> NoReturn:
        """Call `save_acknowledged`, log the error and exit with status 1, even if either step fails.

        The reserve is released first, since the error may be a lack of memory.
        """
        try:
            self._reserve.close()
            try:
                self._save_acknowledged()
            finally:
                self._log.warning(_last_line(place, error))
        finally:
            os._exit(1)


def _last_line(place: str, error: BaseException) -> str:
    """Return the log line for a fatal error: its cause and, for an unexpected one, its innermost frames."""
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    if isinstance(error, CannotContinue):
        return f"{error} Exiting without saving."
    frames = list(traceback.walk_tb(error.__traceback__))[-LOGGED_FRAMES:]
    path = " > ".join(f"{os.path.basename(frame.f_code.co_filename)}:{line}" for frame, line in frames)
    reason = "Out of memory" if isinstance(error, MemoryError) else f"Unexpected {error!r:.300}"
    return f"{reason} in {place} ({path}). Exiting without saving, because a write may be incomplete."


async def run_main_task(stop: Stop, main: Callable[[], Awaitable[T]]) -> T:
    """Run the task that loads the dataset and owns the nursery. An unexpected error stops the node."""
    try:
        return await main()
    except BaseException as error:
        if not (_is_orderly(error) or isinstance(error, KeyboardInterrupt)):
            stop("the event loop", error)
        raise


class GuardedNursery:
    """The part of a nursery that a node uses. An exception in one of its tasks stops the node."""

    def __init__(self, nursery: trio.Nursery, stop: Stop) -> None:
        self._nursery = nursery
        self._stop = stop
        self.cancel_scope = nursery.cancel_scope

    def start_soon(self, task: Callable[..., Awaitable[object]], *arguments: object) -> None:
        self._nursery.start_soon(self._run, task, arguments, name=task)

    async def _run(self, task: Callable[..., Awaitable[object]], arguments: tuple[object, ...]) -> None:
        """Run a task, and stop the node at once if it fails, unless `startup.py` handles that error."""
        try:
            await task(*arguments)
        except trio.Cancelled as error:
            if not self.cancel_scope.cancel_called:  # so one of trio's own tasks has failed
                self._stop("the event loop", error)
            raise
        except Exception as error:
            if type(error) is MemoryError or not _is_orderly(error):
                self._stop("a task", error)
            raise


def _is_orderly(error: BaseException) -> bool:
    """Whether `startup.py` has an exit for this error, or for each error of a group."""
    if isinstance(error, BaseExceptionGroup):
        return all(map(_is_orderly, error.exceptions))
    return isinstance(error, ORDERLY)
