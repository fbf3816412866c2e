import asyncio
import time

import redis
from channels_redis.core import RedisChannelLayer
from channels_redis.pubsub import RedisPubSubChannelLayer
from settings import LIBRARY, ROLE, URL, produce, report

IS_PUBSUB = LIBRARY == "channels-pubsub"
if IS_PUBSUB:
    layer = RedisPubSubChannelLayer([URL])
else:  # It waits five seconds for a message, which is also redis-py's default timeout.
    layer = RedisChannelLayer([{"address": URL, "socket_timeout": 60}], capacity=10_000, expiry=3600)


async def work():
    channel = await layer.new_channel() if IS_PUBSUB else "jobs"
    await layer.group_add("workers", channel)
    while True:
        report("done", (await layer.receive(channel))["number"])


async def send(number):
    message = {"type": "job", "number": number}
    await (layer.group_send("workers", message) if IS_PUBSUB or number % 2 else layer.send("jobs", message))


def has_worker(client):
    if IS_PUBSUB:
        return client.pubsub_numsub("asgi__group__workers")[0][1]
    return client.exists("asgi:group:workers")


run = asyncio.Runner().run
if ROLE == "produce":
    with redis.Redis.from_url(URL) as client:
        while not has_worker(client):
            time.sleep(0.1)
    produce(lambda number: run(send(number)))
elif ROLE == "work":
    run(work())
else:
    report("finished", 0)
