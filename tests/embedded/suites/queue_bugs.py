"""The application of queue_tests.py."""

import asyncio
import json
import threading

import redis

POLLS = 3


def enqueue(client, job):
    client.lpush("jobs", job)


def work(client, done):
    try:
        done.append(client.brpop("jobs", 0)[1])
    except redis.ConnectionError:
        done.append(None)


def poll(client):
    return client.rpop("polled")


def charge(client):
    client.decr("credit")


def receive(client):
    """Reclaims a message after an hour."""
    for _ in range(POLLS):
        _, entries, _ = client.xautoclaim("stream", "workers", "me", min_idle_time=3_600_000)
        for _, new in client.xreadgroup("workers", "me", {"stream": ">"}):
            entries += new
        if entries:
            return entries[0][1]
    raise TimeoutError


def lock(client):
    for _ in range(POLLS):
        if client.set("lock", "me", nx=True):
            return
    raise TimeoutError


async def audit(client):
    try:
        await client.set("audit", 1)
    except redis.ConnectionError as error:
        print(error.message)


async def view(client, tasks):
    tasks.append(asyncio.create_task(audit(client)))


async def careful_view(client):
    try:
        await asyncio.create_task(audit(client))
    except AttributeError:
        return 503
    return 200


def start_reporter(client, done):
    thread = threading.Thread(target=lambda: done.append(client.set("alive", 1)))
    thread.start()
    return thread


def save(client, value):
    client.set("saved", json.dumps(value))


def count(client):
    return client.incr("count")


def notify(client):
    try:
        client.set("notified", 1)
    except redis.ConnectionError:
        raise KeyboardInterrupt from None
