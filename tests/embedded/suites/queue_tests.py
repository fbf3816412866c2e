"""Tests of queue_bugs.py, with workers, tasks and mocks."""

import asyncio
import itertools
import signal
import threading
from unittest.mock import Mock

import pytest
import queue_bugs as app
import redis.asyncio

RUNS = itertools.count()


@pytest.fixture
def client(shoal_server, shoal_redis):
    with redis.from_url(shoal_server.url, socket_timeout=None) as client:
        yield client


def test_waiting_worker(client, shoal_redis):
    done = []
    worker = threading.Thread(target=app.work, args=[client, done])
    worker.start()
    while not shoal_redis.info("clients")["blocked_clients"]:
        assert worker.is_alive()
    shoal_redis.lpush("jobs", "mail")
    worker.join()
    assert done == [b"mail"]


def test_more_polls_in_each_run(client, shoal_redis):
    for _ in range(next(RUNS)):
        app.poll(client)
    shoal_redis.lpush("polled", "mail")
    assert app.poll(client) == b"mail"


def with_retry(task, client):
    try:
        task(client)
    except redis.ConnectionError:
        task(client)


def test_unit(client):
    app.charge(client)


def test_retrying_framework(client):
    with_retry(app.charge, client)
    assert client.get("credit") == b"-1"


def test_redelivery(shoal_redis):
    shoal_redis.xgroup_create("stream", "workers", 0, mkstream=True)
    shoal_redis.xadd("stream", {"text": "mail"})
    assert app.receive(shoal_redis) == {b"text": b"mail"}


def test_own_lock(shoal_redis):
    app.lock(shoal_redis)


def test_task(shoal_server):
    tasks = []

    async def main():
        async with redis.asyncio.from_url(shoal_server.url) as client:
            await app.view(client, tasks)
            await asyncio.wait(tasks)

    asyncio.run(main())


def test_awaited_task(shoal_server):
    async def main():
        async with redis.asyncio.from_url(shoal_server.url) as client:
            await app.careful_view(client)

    asyncio.run(main())


def test_dead_thread(client):
    done = []
    app.start_reporter(client, done).join()
    if not done:
        signal.raise_signal(signal.SIGURG)  # as the watchdog would for a test that waits


@pytest.mark.parametrize("turn", range(3))
def test_many_jobs(client, turn, request):
    with request.path.with_name(f"runs-{turn}").open("a") as runs:
        runs.write("+")
    for job in range(30):
        app.enqueue(client, job)


@pytest.mark.parametrize(
    "name", ["json.loads", "builtins.open", "tempfile.mkstemp", "socket.create_connection", "threading.Event"]
)
def test_mock(shoal_redis, monkeypatch, name):
    shoal_redis.ping()
    monkeypatch.setattr(name, Mock(side_effect=RuntimeError))
    app.save(shoal_redis, 1)


def test_mock_that_stops_exploring(shoal_redis, monkeypatch):
    app.save(shoal_redis, 1)
    monkeypatch.setattr("json.dumps", Mock(side_effect=RuntimeError))
    monkeypatch.setattr("shoal.cli.embedded.rules.Rule.read", Mock(side_effect=RuntimeError("mocked")))


def test_fails_without_network(shoal_server, monkeypatch):
    monkeypatch.setattr("socket.getaddrinfo", Mock(side_effect=RuntimeError("no network")))
    pytest.fail("an ordinary failure")


def test_interrupted(client, shoal_redis):
    assert app.count(shoal_redis) == 1
    app.notify(client)


def test_never_reached():
    pytest.fail("the session went on")
