"""Run with --shoal-tls, and with --shoal-env for each field."""

import os

import pytest
import redis

HOST, PORT, CACERT, URL = (os.environ[name] for name in ("HOST", "PORT", "CACERT", "URL"))


@pytest.mark.shoal(tls=True)
def test_the_application_and_the_fixtures_share_a_server(shoal_redis):
    with redis.Redis(HOST, int(PORT), ssl=True, ssl_ca_certs=CACERT) as client:
        client.set("seen", 1)
    with redis.Redis.from_url(URL) as client:
        assert client.get("seen") == shoal_redis.get("seen") == b"1"


@pytest.mark.asyncio
async def test_the_async_client(shoal_redis_async):
    assert (await shoal_redis_async.config_get("port")) == {"port": "0"}


@pytest.mark.shoal(tls=False)
def test_a_marker_overrides_the_option(shoal_server):
    assert shoal_server.cacert is None
    assert shoal_server.url.startswith("redis://")
