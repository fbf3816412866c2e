"""The async client under each test runner."""

import gc

import anyio
import pytest
import redis


async def use(client):
    assert await client.incr("count") == 1
    async with client.pipeline() as pipeline:
        assert await pipeline.incr("count").get("count").execute() == [2, b"2"]
    assert [key async for key in client.scan_iter()] == [b"count"]
    assert await client.register_script("return ARGV")(args=[1], client=client) == [b"1"]
    async with client.lock("lock"):
        assert not await client.lock("lock", sleep=0.001).acquire(blocking_timeout=0.01)
    with pytest.raises(redis.ResponseError, match="WRONGTYPE"):
        await client.lpop("count")
    async with client.pubsub() as messages:
        await messages.subscribe("news")
        await messages.get_message(timeout=None)
        await client.publish("news", "hello")
        assert (await messages.get_message(timeout=None))["data"] == b"hello"
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(client.blpop, "never")
        await until_blocked(client, 1)
        tasks.cancel_scope.cancel()
    await until_blocked(client, 0)


async def until_blocked(client, count):
    while (await client.info("clients"))["blocked_clients"] != count:
        pass


@pytest.mark.asyncio
async def test_asyncio(shoal_redis_async):
    assert isinstance(shoal_redis_async, redis.asyncio.Redis)
    await use(shoal_redis_async)


@pytest.mark.asyncio(loop_scope="session")
async def test_asyncio_with_a_shared_loop(shoal_redis_async):
    await use(shoal_redis_async)


@pytest.mark.trio
async def test_trio(shoal_redis_async):
    await use(shoal_redis_async)


@pytest.mark.anyio
async def test_anyio(shoal_redis_async):
    await use(shoal_redis_async)


def test_no_connection_is_left(shoal_redis):
    gc.collect()
    assert sorted(client["cmd"] for client in shoal_redis.client_list()) == ["client|list", "flushall"]
