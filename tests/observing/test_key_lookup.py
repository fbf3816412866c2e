"""The dashboard reads a key only for the holder of its token, and leaves no trace on it."""

from __future__ import annotations

import json
from urllib.error import HTTPError
from urllib.request import ProxyHandler, build_opener

import pytest

from shoal import Cluster
from tests.observing.tools import PATIENT, dashboard
from tests.processes.nodes import ask, wait_until

pytestmark = pytest.mark.processes


def fetch(url):
    with build_opener(ProxyHandler({})).open(url) as response:
        return json.load(response)


def test_a_key_is_found_in_each_database_without_counting_as_an_access():
    config = {**PATIENT, "maxmemory-policy": "allkeys-lfu", "lfu-log-factor": 0, "lfu-decay-time": 0}
    with Cluster(replicas=0, plain=True, config=config) as cluster, dashboard(cluster.nodes[0].port) as url:
        clients = [cluster.plain_client(number) for number in range(4)]
        clients[0].hset("a", mapping={"x": 1, "y": 2})
        for client in clients[1:]:  # their homes are on all three shards
            client.set("a", b"\x1b\xff")
        wait_until(lambda: sum(row["keys"] or 0 for row in fetch(f"{url}state")["databases"]) == 3, "a poll")
        before = [client.object("freq", "a") for client in clients]

        first, *others = fetch(f"{url}key?a")["rows"]
        assert first["summary"].startswith("hash, 2 fields, ") and first["summary"].endswith("no TTL")
        assert [(row["database"], row["preview"]) for row in others] == [(n, r"\x1b\xff") for n in (1, 2, 3)]
        assert fetch(f"{url}key?b") == {"rows": [], "error": ""}
        with pytest.raises(HTTPError, match="404") as refusal:
            fetch(f"{url.rsplit('/', 2)[0]}/key?a")
        refusal.value.close()

        for node in cluster.nodes:
            ask(node.port, "ACL", "SETUSER", "viewer", "on", ">x", "~a", "+@all", "-client|no-touch")
        with dashboard(cluster.nodes[0].port, "--user", "viewer", "-a", "x") as limited:
            first, second, *_ = fetch(f"{limited}key?a")["rows"]
            assert "fields" not in first["summary"] and second["preview"] is None
            assert "NOPERM" in fetch(f"{limited}key?b")["rows"][0]["summary"]
        assert [client.object("freq", "a") for client in clients] == before
