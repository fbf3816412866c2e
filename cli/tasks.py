"""Concurrency helpers that raise a plain CliError instead of an exception group."""

from __future__ import annotations

import signal
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import TypeVar

import trio

from shoal.cli.errors import CliError

Item = TypeVar("Item")
Result = TypeVar("Result")
Other = TypeVar("Other")

POLL_SECONDS = 0.02


def stop_signals() -> list[signal.Signals]:
    """List the signals that stop a command. SIGHUP is left out if it is ignored, as under nohup."""
    signals = [signal.SIGINT, signal.SIGTERM]
    if signal.getsignal(signal.SIGHUP) != signal.SIG_IGN:
        signals.append(signal.SIGHUP)
    return signals


async def for_each(
    items: Sequence[Item], work: Callable[[Item], Awaitable[Result]], *, at_most: int = 64
) -> list[Result]:
    """Run `work` on all items concurrently and return the results in order. A CliError cancels the rest."""
    results: dict[int, Result] = {}
    failures: list[CliError] = []
    limiter = trio.CapacityLimiter(at_most)

    @trio.lowlevel.enable_ki_protection  # Ctrl-C then cancels the task, instead of striking in any line
    async def run(index: int, item: Item) -> None:
        async with limiter:
            try:
                results[index] = await work(item)
            except CliError as failure:
                failures.append(failure)
                nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        for index, item in enumerate(items):
            nursery.start_soon(run, index, item)
    if failures:
        raise failures[0]
    return [results[index] for index in range(len(items))]


async def both(
    first: Callable[[], Awaitable[Result]], second: Callable[[], Awaitable[Other]]
) -> tuple[Result, Other]:
    """Run two tasks concurrently and return both results. An exception in one cancels the other."""
    first_results: list[Result] = []
    second_results: list[Other] = []
    failures: list[Exception] = []

    @trio.lowlevel.enable_ki_protection
    async def run(work: Callable[[], Awaitable[Item]], results: list[Item]) -> None:
        try:
            results.append(await work())
        except Exception as failure:
            failures.append(failure)
            nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(lambda: run(first, first_results))
        nursery.start_soon(lambda: run(second, second_results))
    if failures:
        raise failures[0]
    return first_results[0], second_results[0]


async def first_of(*functions: Callable[[], Awaitable[Result]]) -> Result:
    """Race several tasks. Return the first result or raise the first CliError, and cancel the rest."""
    results: list[Result] = []
    failures: list[CliError] = []

    async def run(work: Callable[[], Awaitable[Result]]) -> None:
        try:
            results.append(await work())
        except CliError as failure:
            failures.append(failure)
        nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        for work in functions:
            nursery.start_soon(run, work)
    if failures:
        raise failures[0]
    return results[0]


async def wind_down_on_interrupt(
    work: Callable[[], Awaitable[None]], wind_down: Callable[[], Awaitable[None]]
) -> None:
    """Run `work`. After Ctrl-C, let it go on until `wind_down` returns or Ctrl-C is pressed again.

    The interrupt is then raised as usual. Call this in the main task, to which trio delivers it.
    """
    failures: list[CliError] = []

    @trio.lowlevel.enable_ki_protection
    async def run() -> None:
        try:
            await work()
        except CliError as failure:
            failures.append(failure)
        nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(run)
        try:
            await trio.sleep_forever()
        except KeyboardInterrupt as interrupt:
            try:
                await wind_down()
            finally:
                raise interrupt  # also if the end of the work has cancelled the wait
    if failures:
        raise failures[0]


async def with_grace_period(seconds: float, work: Callable[[], Awaitable[Result]]) -> Result:
    """Run `work`, shielded so that it gets `seconds` to finish after Ctrl-C or any cancellation.

    Unlike with `wind_down_on_interrupt`, a second Ctrl-C does not cut that time short.
    """
    scope = trio.CancelScope(shield=True)
    results: list[Result] = []
    failures: list[Exception] = []
    is_done = trio.Event()

    @trio.lowlevel.enable_ki_protection
    async def run() -> None:
        with scope:
            try:
                results.append(await work())
            except Exception as failure:
                failures.append(failure)
        is_done.set()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(run)
        try:
            await is_done.wait()
        finally:
            scope.deadline = trio.current_time() + seconds
    if failures:
        raise failures[0]
    return results[0]


async def until(condition: Callable[[], bool]) -> None:
    """Poll an external condition that cannot wake a task, such as the exit of a process."""
    while True:
        if condition():
            return
        await trio.sleep(POLL_SECONDS)


async def run_file_io(path: Path, work: Callable[[], Result]) -> Result:
    """Run blocking file I/O in a thread. An OSError becomes a CliError that names `path`."""
    try:
        return await trio.to_thread.run_sync(work)
    except OSError as problem:
        raise CliError(
            f"cannot read {path}: {problem.strerror}; check the path and its permissions"
        ) from problem
