"""Applications that read their URLs from the variables of --shoal-env."""

import os

import pytest
import redis

another_server = pytest.mark.shoal(config={"hz": 20})


def ask(variable, *command):
    with redis.from_url(os.environ[variable]) as client:
        return client.execute_command(*command)


@another_server
def test_missed(shoal_server):
    shoal_server.advance(1)
    assert ask("SHARD", "GET", "key") is None


@another_server
def test_without_the_application(shoal_server, shoal_single_shard):
    shoal_single_shard.report()  # these commands are not the application's
    shoal_server.advance(1)


@another_server
def test_with_its_own_client(shoal_server, shoal_redis):
    shoal_server.advance(1)
    assert ask("SHARD", "GET", "key") is None


@another_server
def test_doubtful(shoal_server):
    assert shoal_server.url
    shoal_server.kill()
    assert ask("SHARD", "GET", "key") is None


@pytest.mark.shoal(client={"decode_responses": True})
def test_a_shard_fails_over(shoal_single_shard, shoal_redis_sentinel):
    ask("SHARD", "SET", "key", "value")
    assert shoal_redis_sentinel.get("key") == "value"
    digest = ask("SHARD", "SCRIPT LOAD", "return 1")
    shoal_single_shard.kill(shoal_single_shard.primary)
    shoal_single_shard.wait_ok()
    assert ask("SHARD", "GET", "key") == ask("PROXY", "GET", "key") == b"value"
    with pytest.raises(redis.exceptions.NoScriptError):
        ask("SHARD", "EVALSHA", digest, 0)


def test_a_cluster_loses_the_applications_node(shoal_plain_cluster, shoal_redis_plain):
    shoal_redis_plain.set("key", "value")
    shoal_plain_cluster.kill(shoal_plain_cluster.plain_node)
    assert ask("CLUSTER", "GET", "key") == b"value"
