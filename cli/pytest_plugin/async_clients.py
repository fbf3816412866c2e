"""Provides an asyncio client from a plain fixture, so that it works with every async test runner."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Iterator
from contextlib import AbstractContextManager, contextmanager

import pytest
from redis.asyncio import Redis
from redis.asyncio.connection import AbstractConnection

from shoal.cli.pytest_plugin.trio_bridge import bridged


def for_test(request: pytest.FixtureRequest, client: Redis) -> AbstractContextManager[Redis]:
    """Adapt the client to the test's event loop, and close it afterwards."""
    return bridged(client) if _runs_under_trio(request) else _closing(client)


def _runs_under_trio(request: pytest.FixtureRequest) -> bool:
    if "anyio_backend" in request.fixturenames:
        return bool(request.getfixturevalue("anyio_backend_name") == "trio")
    return request.node.get_closest_marker("trio") is not None


@contextmanager
def _closing(client: Redis) -> Iterator[Redis]:
    """Close each connection on the loop that opened it.

    That loop may end before this fixture does, or long after. A loop closes its suspended async generators
    when it ends, so each connection gets one that disconnects it. The rest are closed here.
    """
    guards: list[tuple[asyncio.AbstractEventLoop, AsyncGenerator[None, None]]] = []

    async def disconnect_on_close(connection: AbstractConnection) -> AsyncGenerator[None, None]:
        try:
            yield
        finally:
            await connection.disconnect()

    # With `redis_connect_func` instead, redis-py would cause a DeprecationWarning on Python 3.14.
    class GuardedConnection(client.connection_pool.connection_class):  # type: ignore[name-defined,misc]
        async def _connect(self) -> None:
            await super()._connect()
            guard = disconnect_on_close(self)
            guards.append((asyncio.get_running_loop(), guard))
            await anext(guard)

    client.connection_pool.connection_class = GuardedConnection
    yield client
    for loop, guard in guards:
        if not (loop.is_closed() or loop.is_running()):
            loop.run_until_complete(guard.aclose())
    guards.clear()  # a loop that runs in another thread closes a generator when it is dropped
