"""redis-py clients that repeat a command until they have found the new primary.

redis-py's own retries go to the same address. Only a connection from the pool asks the Sentinels again.
"""

from __future__ import annotations

import asyncio
import time
from typing import Any

import redis
import redis.asyncio

from shoal.cli.embedded.clock import real_seconds

RETRY_TIMEOUT_SECONDS = 10
_PAUSE_SECONDS = 0.02


class Client(redis.Redis):
    def execute_command(self, *args: Any, **options: Any) -> Any:
        deadline = real_seconds() + RETRY_TIMEOUT_SECONDS
        while True:
            try:
                return super().execute_command(*args, **options)  # type: ignore[no-untyped-call]
            except redis.ConnectionError as error:
                if _is_final(error, deadline):
                    raise
            time.sleep(_PAUSE_SECONDS)

    def close(self) -> None:
        super().close()
        for sentinel in _sentinels_of(self.connection_pool):
            sentinel.close()


class AsyncClient(redis.asyncio.Redis):
    async def execute_command(self, *args: Any, **options: Any) -> Any:
        deadline = real_seconds() + RETRY_TIMEOUT_SECONDS
        while True:
            try:
                return await super().execute_command(*args, **options)  # type: ignore[no-untyped-call]
            except redis.ConnectionError as error:
                if _is_final(error, deadline):
                    raise
            await asyncio.sleep(_PAUSE_SECONDS)

    async def aclose(self, close_connection_pool: bool | None = None) -> None:
        await super().aclose(close_connection_pool)
        for sentinel in _sentinels_of(self.connection_pool):
            await sentinel.aclose()


def _sentinels_of(pool: Any) -> Any:
    """Return a pool's Sentinel clients.

    Each client has its own connections to the Sentinels, which redis-py leaves open.
    """
    return pool.sentinel_manager.sentinels


def _is_final(error: Exception, deadline: float) -> bool:
    return isinstance(error, redis.AuthenticationError) or real_seconds() > deadline
