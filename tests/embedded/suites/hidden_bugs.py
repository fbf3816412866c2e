"""The application of hidden_bug_tests.py."""

import asyncio
import threading

import redis


def cached_price(client):
    try:
        price = client.get("price")
    except redis.ConnectionError:
        print("the cache is down")
    return price or 7


def audit(client):
    try:
        client.set("audit", 1)
    except redis.ConnectionError as error:
        print(error.message)


def in_thread(function, argument):
    thread = threading.Thread(target=function, args=[argument])
    thread.start()
    thread.join()


async def count_visit(client):
    async with client:
        await client.set("seen", 1)
        await asyncio.gather(client.incr("visits"))


def count_request(client):
    if client.incr("rate") == 1:
        client.expire("rate", 600)


def log_in(client):
    client.set("session", "ada")
    client.expire("session", 600)


def renew(client):
    client.get("session")
    client.expire("session", 600)


def store(client, ttl=None):
    client.set("session", "ada", ex=ttl)
