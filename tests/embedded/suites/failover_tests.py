"""Ordinary tests of failover_bugs.py. Each variant has a copy of that file, and so its own call sites."""

import runpy
import shutil

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry


@pytest.fixture(scope="module", params=["buggy_retrying", "buggy_plain", "fixed_retrying", "fixed_plain"])
def variant(request):
    path = request.path.with_name(f"{request.param}.py")
    shutil.copy(path.with_name("failover_bugs.py"), path)
    return request.param, runpy.run_path(str(path))["Application"]


@pytest.fixture
def app(variant, shoal_server, shoal_redis):
    name, application = variant
    options = {"retry": Retry(NoBackoff(), 3)} if "retrying" in name else {}
    with redis.from_url(shoal_server.url, **options) as client:
        yield application(client, "fixed" in name)


def test_charge(app, shoal_redis):
    shoal_redis.set("credit", 100)
    app.charge(10)
    assert shoal_redis.get("credit") == b"90"


def test_lock(app):
    assert app.lock(b"mine")


def test_queue(app, shoal_redis):
    shoal_redis.rpush("jobs", "mail")
    assert app.take_job() == b"mail"
    assert not shoal_redis.llen("jobs")


def test_rate_limit(app):
    assert app.is_allowed()


def test_session(app):
    app.log_in()


def test_view(app):
    assert app.view()[0] == 200


def test_script(app):
    app.admit("ada")


def test_cache(app, shoal_redis):
    shoal_redis.set("price", 7, ex=600)
    assert app.cached_price() == 7


def test_cart(app, shoal_redis):
    shoal_redis.sadd("cart", "pear")
    shoal_redis.expire("cart", 600)
    app.add_to_open_cart("plum")


def test_subscriber(app, shoal_redis):
    app.listen()
    shoal_redis.publish("news", "hello")
    assert b"hello" in list(iter(app.messages.get, None))


def test_save(app):
    app.save()


def test_order(app):
    app.order()
    assert app.total() == b"7"


@pytest.fixture(scope="module")
def shared_subscriber(shoal_server):
    with shoal_server.client() as client, client.pubsub() as subscriber:
        subscriber.subscribe("shared")
        subscriber.get_message(timeout=None)
        yield


@pytest.mark.parametrize("name", ["fixed_first", "fixed_second"])
def test_a_subscriber_that_other_tests_need_is_spared(shared_subscriber, shoal_redis, name):
    assert shoal_redis.publish("shared", name) == 1
