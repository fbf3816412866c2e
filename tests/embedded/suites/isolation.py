"""Tests that run in this order. Each checks what the one before it has left."""

import pytest


@pytest.fixture(scope="session")
def application_url(shoal_server):
    return shoal_server.url


@pytest.fixture
def seeded(shoal_server):
    with shoal_server.client() as client:
        client.set("seed", 1)


@pytest.mark.parametrize("fault", ["report", "pause", "kill", "report"])
def test_only_the_data_of_this_test_exists(seeded, shoal_redis, shoal_server, application_url, fault):
    assert shoal_redis.keys() == [b"seed"]
    assert shoal_server.url == application_url
    assert "ahead" not in shoal_server.report()
    shoal_redis.set("left", 1)
    if fault == "pause":
        shoal_server.advance(100)
    getattr(shoal_server, fault)()


def test_keys_stay_until_a_client_fixture_is_requested(shoal_server, request):
    with shoal_server.client() as client:
        assert client.exists("left")
    assert request.getfixturevalue("shoal_redis").keys() == []


@pytest.mark.shoal(password="secret", config={"hz": 20, "timeout": 1000})
class TestMarked:
    @pytest.mark.shoal(config={"hz": 30})
    def test_the_closest_marker_wins(self, shoal_redis, application_url):
        assert shoal_redis.config_get("hz", "timeout", "maxclients") == {
            "hz": "30",
            "timeout": "1000",
            "maxclients": "99",
        }
        assert "secret" in application_url


def test_the_marker_has_ended(shoal_redis, application_url):
    assert shoal_redis.config_get("timeout") == {"timeout": "0"}
    assert "secret" not in application_url


@pytest.mark.shoal(primaries=2, replicas=0)
@pytest.mark.parametrize("ending", ["", "close", "kill", ""])
def test_a_cluster_is_empty_and_whole(shoal_cluster, shoal_redis_cluster, ending):
    assert [shoal_redis_cluster.incr(key) for key in "ab"] == [1, 1]
    assert shoal_redis_cluster.cluster_info()["cluster_state"] == "ok"
    if ending == "close":
        shoal_redis_cluster.close()
    elif ending == "kill":
        shoal_cluster.kill(shoal_cluster.nodes[0])
