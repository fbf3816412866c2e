"""Tests whose style could hide a bug of hidden_bugs.py from exploring, or suggest one."""

import asyncio

import hidden_bugs as app
import pytest
import redis.asyncio


@pytest.fixture
def client(shoal_server, shoal_redis):
    with redis.from_url(shoal_server.url) as client:
        yield client


@pytest.fixture
def only_user(shoal_server, shoal_redis):
    shoal_redis.execute_command("ACL SETUSER app on >secret ~* +@all")
    shoal_redis.execute_command("ACL SETUSER default off")
    with redis.from_url(shoal_server.url, username="app", password="secret") as client:
        yield client
    shoal_redis.execute_command("ACL SETUSER default on")


def test_fallback_of_a_read(client):
    assert app.cached_price(client) == 7


def test_thread(client):
    app.in_thread(app.audit, client)


def test_thread_that_always_crashes(shoal_redis):
    app.in_thread(app.audit, None)
    app.store(shoal_redis)


def test_own_event_loop(shoal_server, shoal_redis):
    asyncio.run(app.count_visit(redis.asyncio.Redis(host="127.0.0.1", port=shoal_server.port)))
    assert shoal_redis.get("visits") == b"1"


def test_own_cleanup(client):
    try:
        app.count_request(client)
    finally:
        client.delete("rate")


def test_default_user_disabled(only_user):
    app.log_in(only_user)


def test_skips_itself(client):
    try:
        app.store(client)
    except redis.ConnectionError:
        pytest.skip("no server")


def test_key_is_reused_with_a_ttl(shoal_redis):
    app.store(shoal_redis)
    shoal_redis.flushdb()
    app.store(shoal_redis)
    shoal_redis.delete("session")
    app.store(shoal_redis, ttl=600)


def test_renewed_ttl(shoal_redis):
    app.store(shoal_redis, ttl=600)
    app.renew(shoal_redis)
