"""Tests that fail on purpose."""

import pytest


@pytest.mark.shoal(primaries=1, replicas=1, config={"slowlog-log-slower-than": 1000})
def test_with_a_paused_node(shoal_cluster, shoal_redis_cluster):
    shoal_redis_cluster.eval("for i = 1, 5e6 do end", 1, "key")
    shoal_cluster.pause(shoal_cluster.nodes[1])
    pytest.fail("on purpose")


def test_without_shoal():
    pytest.fail("on purpose")


@pytest.mark.parametrize("number", [pytest.param(1, marks=pytest.mark.shoal(password="secret"))])
def test_with_a_marker_that_cannot_apply(shoal_redis, number):
    pass
