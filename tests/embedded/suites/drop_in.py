"""A suite that was written for pytest-redis, pytest-databases and a service on a fixed port."""

import os

import pytest
import redis
from pytest_redis import factories

own_proc = factories.redis_proc(port=int(os.environ["OWN_PORT"]))
own_client = factories.redisdb("own_proc")
second_database = factories.redisdb("redis_proc", dbnum=1)

with redis.Redis("127.0.0.1", int(os.environ["FIXED_PORT"])) as early:
    RUN_ID = early.info()["run_id"]


@pytest.mark.parametrize("attempt", [1, 2])
def test_pytest_redis(redisdb, second_database, attempt):
    assert (redisdb.incr("count"), redisdb.get("count")) == (1, "1")
    assert redisdb.info()["run_id"] == second_database.info()["run_id"] == RUN_ID


def test_a_factory(own_client):
    assert "shoal_version" in own_client.info()


def test_pytest_databases(redis_service, redis_host, valkey_port):
    with redis.Redis(redis_host, valkey_port, redis_service.db) as client:
        assert client.info()["run_id"] == RUN_ID
