"""An application that swallows its errors, for `--shoal-emulate=redis:6.2`."""

from contextlib import suppress

import pytest
import redis


def remember(client):
    client.hset("session", "token", "t")
    with suppress(redis.ResponseError):
        client.execute_command("HEXPIRE", "session", 60, "FIELDS", 1, "token")


@pytest.mark.parametrize("attempt", [1, 2])
def test_a_command(shoal_redis, attempt):
    remember(shoal_redis)
    assert shoal_redis.info()["redis_version"].startswith("6.2.")


def test_a_transaction(shoal_redis):
    shoal_redis.pipeline().set("k", 1, nx=True, get=True).execute(raise_on_error=False)


def test_a_script(shoal_redis):
    script = shoal_redis.register_script("redis.pcall('EXPIRETIME', 'k')")
    script()


@pytest.mark.shoal(config={"emulate": "valkey:8.1"})
def test_a_marker_wins(shoal_redis):
    assert shoal_redis.info()["valkey_version"].startswith("8.1.")
