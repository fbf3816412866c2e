"""Tests in many styles. Each name begins with the verdict of exploring."""

import asyncio
import gc
import itertools
import os
import secrets
import threading
import unittest
import uuid
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import urlparse

import pytest
import redis
from hypothesis import given, settings, strategies

from shoal.cli.exploring import runs

APP = redis.Redis("127.0.0.1", urlparse(os.environ["REDIS_URL"]).port, db=2)
NAMES, RUNS, PAIRS = itertools.cycle("xyz"), itertools.count(), itertools.count()


class TestSeeded:
    @pytest.fixture(scope="class")
    @staticmethod
    def seeded():
        APP.set("stock", 5, ex=1000)

    @pytest.fixture
    def basket(self):
        APP.rpush("basket", "pear")
        return []

    def test_wrong_stock(self, seeded, basket):
        assert (basket, vars(self), APP.llen("basket")) == ([], {}, 1)
        basket.append(1)
        self.is_used = True
        assert APP.decr("stock") == 4

    def test_reads_what_one_run_has_left(self, seeded):
        assert APP.get("stock") == b"4" and APP.ttl("stock") > 0


class TestDefinitions:
    @pytest.fixture(scope="class")
    @staticmethod
    def search():
        with redis.from_url(os.environ["REDIS_URL"]) as client:
            client.execute_command("FT.CREATE", "old", "SCHEMA", "name", "TEXT")
            yield client.execute_command

    @pytest.fixture
    def migrated(self, search):
        search("FT.DROPINDEX", "old")
        search("FT.CREATE", "new", "SCHEMA", "name", "TEXT")
        assert search("FT.DICTADD", "names", "ada") == 1
        APP.function_load("#!lua name=library\nredis.register_function('one', function() return 1 end)")

    def test_wrong_after_a_migration(self, migrated):
        assert APP.incr("version") == 1


class Case(unittest.TestCase):
    def test_wrong_unittest(self):
        assert APP.incr("unit") == 1

    def test_raises_in_a_subtest(self):
        with self.subTest(), redis.from_url(os.environ["REDIS_URL"], retry=None) as client:
            client.set("sub", 1)


def test_wrong_despite_watch(shoal_redis):
    def add(pipeline):
        total = int(pipeline.get("total") or 0)
        pipeline.multi()
        pipeline.set("total", total + 1)

    shoal_redis.transaction(add, "total")
    assert shoal_redis.get("total") == b"1"


def test_wrong_drop_in_in_a_thread(redisdb):
    with ThreadPoolExecutor(1) as thread:
        assert thread.submit(lambda: redisdb.incr("thread")).result() == 1


def test_wrong_and_leaves_a_thread(shoal_redis):
    done = threading.Event()
    threading.Thread(target=done.wait).start()
    assert shoal_redis.incr("k") == 1
    done.set()


@pytest.mark.shoal_explore(max_replies=1)
def test_wrong_and_leaves_a_blocked_client(shoal_redis):
    assert not APP.info("clients")["blocked_clients"]
    count, worker = APP.incr("k"), threading.Thread(target=APP.blpop, args=["jobs"])
    worker.start()
    while not APP.info("clients")["blocked_clients"]:
        assert worker.is_alive()
    assert count == 1
    APP.rpush("jobs", "first")
    worker.join()


@pytest.mark.shoal_explore(max_replies=2)
def test_wrong_after_many_writes(shoal_redis):
    for key in "xyz":
        shoal_redis.set(key, 1)
    assert shoal_redis.incr("k") == 1


@pytest.mark.asyncio
async def test_wrong_asyncio(shoal_redis_async):
    async def count():
        return await shoal_redis_async.incr("task")

    assert await asyncio.gather(count(), shoal_redis_async.get("other")) == [1, None]


@pytest.mark.trio
async def test_wrong_trio(shoal_redis_async):
    assert await shoal_redis_async.incr("trio") == 1


def test_raises_its_own_error(shoal_server):
    with shoal_server.client(retry=None) as client:
        try:
            client.set("k", 1)
        except redis.ConnectionError as error:
            raise RuntimeError("try later") from error


def test_raises_in_a_thread(shoal_server):
    results = []
    with shoal_server.client(retry=None) as client:
        thread = threading.Thread(target=lambda: results.append(client.set("k", 1)))
        thread.start()
        thread.join()
    assert results


@pytest.mark.shoal_explore(max_replies=1)
def test_not_all_alike_commands(shoal_redis):
    for number in range(30):
        shoal_redis.set(f"user:{number}:{uuid.uuid4()}", number)


def test_wrong_in_the_second_of_two_alike_writes(shoal_redis):
    for field in ("requests", "credit"):
        shoal_redis.hincrby("account", field)
    assert shoal_redis.hget("account", "credit") == b"1"


def test_safe_with_a_random_token(shoal_redis):
    shoal_redis.set(f"session:{secrets.token_urlsafe(64)}", 1)


def test_handled_although_the_next_call_is_equal(shoal_server):
    with shoal_server.client(retry=None) as client:
        assert [view(client) for _ in range(2)] == [200, 200]


def view(client):
    try:
        client.incr("visits")
    except redis.ConnectionError:
        return 503
    return 200


def test_raises_and_leaves_a_file_open(shoal_server, tmp_path):
    log = (tmp_path / "log").open("w")
    with shoal_server.client(retry=None) as client:
        client.set("k", 1)
    log.close()


def test_finds_no_garbage():
    gc.collect()


class ThreadWithRaisingJoin(threading.Thread):
    def join(self, timeout=None):
        raise RuntimeError


@pytest.mark.shoal_explore(max_replies=1)
def test_wrong_beside_a_thread_that_raises_in_join(shoal_redis):
    worker = ThreadWithRaisingJoin(target=APP.blpop, args=["signal"])
    count = APP.incr("k")
    worker.start()
    while not APP.info("clients")["blocked_clients"]:
        assert worker.is_alive()
    assert count == 1
    APP.rpush("signal", 1)
    threading.Thread.join(worker)


class TestProperties:
    @settings(max_examples=1, deadline=None, database=None)
    @given(amount=strategies.just(3))
    def test_wrong_hypothesis_method(self, amount):
        APP.delete("sum")
        assert APP.incrby("sum", amount) == amount


def test_safe_beside_its_own_fault(shoal_server, shoal_redis):
    with shoal_server.fault("error"), pytest.raises(redis.ResponseError):
        shoal_redis.incr("k")
    shoal_server.reset()
    shoal_redis.set("k", 1)


@pytest.mark.shoal_explore(max_replies=1)
def test_not_all(shoal_redis):
    shoal_redis.set("k", 1)
    assert shoal_redis.incr("k") == 2


@pytest.mark.shoal_explore(max_replies=0)
def test_left_out(shoal_redis):
    assert shoal_redis.incr("k") == 1


def test_differs_in_keys(shoal_redis):
    shoal_redis.set(next(NAMES), 1)


def test_differs_as_it_passes_once(shoal_redis):
    shoal_redis.set("k", 1)
    assert next(RUNS) == 0


def test_differs_as_it_fails_once(shoal_redis):
    shoal_redis.set("k", 1)
    assert next(PAIRS) != 2  # the first run with a fault


@pytest.mark.shoal(primaries=2, replicas=0, password="secret")
def test_wrong_on_both_ports_of_a_cluster(shoal_plain_cluster):
    with shoal_plain_cluster.plain_client() as plain, shoal_plain_cluster.nodes[1].client() as usual:
        assert plain.incr("plain") == 1
        assert usual.incr("a") == 1


class TestImpatient:
    @pytest.fixture(scope="class", autouse=True)
    @staticmethod
    def _impatient():
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(runs, "HANG_TIMEOUT_SECONDS", 2)
            yield

    def test_loses_its_job_and_hangs(self, shoal_server, shoal_redis):
        shoal_redis.zadd("jobs", {"first": 1})
        with shoal_server.client(socket_timeout=None) as worker:
            worker.bzpopmin("jobs")
