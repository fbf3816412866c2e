"""Lets a trio test use redis-py's asyncio client.

The client runs on an asyncio loop in another thread. The test holds a proxy, which sends everything that it
awaits to that loop. Pipelines, locks, scripts and subscriptions get proxies of their own.
"""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Awaitable, Generator, Iterator
from contextlib import contextmanager
from threading import Thread
from typing import cast

from redis.asyncio import Redis

from shoal.cli.embedded.threads import wait_for


@contextmanager
def bridged(client: Redis) -> Iterator[Redis]:
    loop = asyncio.new_event_loop()
    finished = asyncio.Event()

    def serve() -> None:
        with asyncio.Runner(loop_factory=lambda: loop) as runner:
            runner.run(finished.wait())
            runner.run(client.aclose())

    thread = Thread(target=serve, name="shoal-redis-async", daemon=True)
    thread.start()
    try:
        yield cast(Redis, _Proxy(client, loop))  # types cannot express a proxy
    finally:
        loop.call_soon_threadsafe(finished.set)
        thread.join()


class _Proxy:
    _target: object
    _loop: asyncio.AbstractEventLoop

    def __init__(self, target: object, loop: asyncio.AbstractEventLoop) -> None:
        vars(self).update(_target=target, _loop=loop)

    def __repr__(self) -> str:
        return f"<trio proxy of {self._target!r}>"

    def __getattr__(self, name: str) -> object:
        return self._wrap(getattr(self._target, name))

    def __setattr__(self, name: str, value: object) -> None:
        setattr(self._target, name, _unwrap(value))

    def __call__(self, /, *args: object, **kwargs: object) -> object:
        return self._forward("__call__", *args, **kwargs)

    def __bool__(self) -> bool:
        return bool(self._target)

    def __len__(self) -> object:
        return self._forward("__len__")

    def __aenter__(self) -> object:
        return self._forward("__aenter__")

    def __aexit__(self, *exception: object) -> object:
        return self._forward("__aexit__", *exception)

    def __aiter__(self) -> object:
        return self._forward("__aiter__")

    def __anext__(self) -> object:
        return self._forward("__anext__")

    def __await__(self) -> Generator[object, None, object]:
        if not isinstance(self._target, Awaitable):
            raise TypeError(f"{self._target!r} cannot be awaited")
        return self._run(self._target).__await__()

    def _forward(self, method: str, /, *args: object, **kwargs: object) -> object:
        options = {name: _unwrap(value) for name, value in kwargs.items()}
        result = getattr(self._target, method)(*map(_unwrap, args), **options)
        if inspect.iscoroutine(result):
            return self._run(result, is_cleanup=method == "__aexit__")
        return self._wrap(result)

    async def _run(self, awaitable: Awaitable[object], *, is_cleanup: bool = False) -> object:
        """Await on the other loop. Cancellation is passed on, except to cleanup, such as releasing a lock."""

        async def run() -> object:
            return await awaitable

        future = asyncio.run_coroutine_threadsafe(run(), self._loop)
        try:
            return self._wrap(await wait_for(future))
        finally:
            if not is_cleanup:
                future.cancel()

    def _wrap(self, value: object) -> object:
        """Give a proxy to everything that can lead to I/O. Replies and errors stay as they are."""
        is_client_part = type(value).__module__.startswith(("redis.asyncio", "redis.commands"))
        is_async = inspect.isawaitable(value) or inspect.isasyncgen(value)
        return _Proxy(value, self._loop) if is_client_part or is_async or inspect.ismethod(value) else value


def _unwrap(value: object) -> object:
    return value._target if isinstance(value, _Proxy) else value
