"""The part of trio that the node's runtime uses, on the simulator's scheduler.

trio itself cannot pause or kill one node among many, and a pass of its scheduler costs more than a turn.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Generator, Iterator
from contextlib import contextmanager
from math import inf
from types import coroutine
from typing import Any

import trio

Later = Callable[[int, Callable[[], None]], None]
"""Runs an action in a process after some milliseconds."""


class Cancelled(BaseException):
    pass


class Task:
    """A coroutine. It may be resumed at any time, so every wait checks its condition again."""

    current: Task

    def __init__(
        self, later: Later, start: Callable[[], Coroutine[Any, Any, Any]], scopes: list[CancelScope]
    ) -> None:
        self.later, self.scopes = later, scopes
        self._steps = self._run(start)
        for scope in scopes:
            scope.tasks.append(self)

    def _run(self, start: Callable[[], Coroutine[Any, Any, Any]]) -> Iterator[None]:
        """This frame holds `self`, so that only the collector can free an unfinished task.

        Otherwise a coroutine that is being closed could drop the last reference to its task. That would close
        it again while it runs, which crashes Python 3.11.
        """
        try:
            yield from start().__await__()
        except Cancelled:
            return

    def is_cancelled(self) -> bool:
        for scope in self.scopes:  # noqa: SIM110 (a generator would cost more than the rest of a wait)
            if scope.cancel_called:
                return True
        return False

    def resume(self) -> None:
        Task.current = self
        next(self._steps, None)

    def wake(self) -> None:
        self.later(0, self.resume)


@coroutine
def suspend() -> Generator[None, None, None]:
    task = Task.current
    if not task.is_cancelled():
        yield
    if task.is_cancelled():
        raise Cancelled


class CancelScope:
    def __init__(self, seconds: float = inf) -> None:
        self._seconds = seconds
        self.cancel_called = self.cancelled_caught = False
        self.tasks: list[Task] = []

    def __enter__(self) -> CancelScope:
        task = self._owner = Task.current
        task.scopes.append(self)
        self.tasks.append(task)
        if self._seconds != inf:
            task.later(milliseconds(self._seconds), self._expire)
        return self

    def __exit__(self, kind: type[BaseException] | None, *details: object) -> bool:
        self._owner.scopes.remove(self)
        self.tasks = []
        self.cancelled_caught = kind is Cancelled and not self._owner.is_cancelled()
        return self.cancelled_caught

    def cancel(self) -> None:
        self.cancel_called = True
        for task in self.tasks:
            task.wake()

    def _expire(self) -> None:
        self.cancel_called = True
        for task in self.tasks:
            task.resume()


@contextmanager
def fail_after(seconds: float) -> Iterator[None]:
    with CancelScope(seconds) as scope:
        yield
    if scope.cancelled_caught:
        raise trio.TooSlowError


class Nursery:
    """Unlike trio's, it does not wait for its tasks, so it must be cancelled before its block ends."""

    def __init__(self, later: Later | None = None) -> None:
        self._later = later or Task.current.later
        self._scopes: list[CancelScope] = []
        self.cancel_scope = CancelScope()

    def start_soon(self, function: Callable[..., Coroutine[Any, Any, Any]], *args: object) -> None:
        Task(self._later, lambda: function(*args), self._scopes.copy()).wake()

    async def __aenter__(self) -> Nursery:
        self.cancel_scope.__enter__()
        self._scopes = Task.current.scopes.copy()
        return self

    async def __aexit__(self, kind: type[BaseException] | None, *details: object) -> bool:
        assert kind or self.cancel_scope.cancel_called
        return self.cancel_scope.__exit__(kind)


class Event:
    def __init__(self) -> None:
        self._is_set = False
        self._waiting: list[Task] = []

    def is_set(self) -> bool:
        return self._is_set

    def set(self) -> None:
        self._is_set = True
        while self._waiting:
            self._waiting.pop(0).wake()

    async def wait(self) -> None:
        if self._is_set:
            await checkpoint()
        self._waiting.append(Task.current)
        while not self._is_set:
            await suspend()


class Lock:
    def __init__(self) -> None:
        self._released: Event | None = None

    async def __aenter__(self) -> None:
        while self._released is not None:
            await self._released.wait()
        self._released = Event()

    async def __aexit__(self, *details: object) -> None:
        released, self._released = self._released, None
        released.set()


async def sleep(seconds: float) -> None:
    def ring() -> None:
        nonlocal is_over
        is_over = True
        task.resume()

    task, is_over = Task.current, False
    task.later(milliseconds(seconds), ring)
    while not is_over:
        await suspend()


def checkpoint() -> Coroutine[Any, Any, None]:
    return sleep(0)


def milliseconds(seconds: float) -> int:
    """Every wait takes some time. Otherwise a busy task would stop the clock."""
    return round(seconds * 1000) if seconds > 0.001 else 1
