"""After large replies, a primary hands a link's backlog back. Only a slow reader may notice that."""

import pytest

from shoal.node.server.clients import nacks
from shoal.node.server.plain import client as plain_client
from shoal.node.server.plain.client import PlainClient
from tests.sim.plain.plain_cluster import PlainCluster
from tests.sim.plain.raw_clients import all_replies, send, take_nothing

MIB = 1 << 20


@pytest.fixture
def cluster(monkeypatch):
    monkeypatch.setattr(nacks, "MAX_BURST_BYTES", MIB // 2)
    monkeypatch.setattr(plain_client, "MAX_UNSENT_BYTES", 2 * MIB)
    cluster = PlainCluster(0, cluster_node_timeout=5000)
    cluster.plain(1).pipeline(f"SETRANGE large {MIB} x", "SETRANGE medium 30000 x")
    return cluster


def test_clients_that_half_close_get_their_replies_behind_those_of_others(cluster):
    clients = [cluster.plain(1) for _ in range(5)]
    for client in clients:
        send(client, ";".join(["GET large"] * 4), then_eof=True)
    assert [len(all_replies(cluster, client)) for client in clients] == [4] * 5


def test_a_long_backlog_goes_back_once(cluster, monkeypatch):
    clients, returned, request_refused = (
        [cluster.plain(1) for _ in range(40)],
        [],
        PlainClient.request_refused,
    )
    monkeypatch.setattr(PlainClient, "request_refused", lambda *args: returned.append(request_refused(*args)))
    cluster.home(1).pause()
    for client in clients:
        send(client, ";".join([f"MGET medium {'x' * 200}"] * 16))  # more than one read of the primary
    cluster.run(50)
    cluster.home(1).resume()
    assert all(client.receive()[0] for client in clients for _ in range(16))
    assert 0 < len(returned) < 40 * 16


@pytest.mark.parametrize("eof_after_ms", [0, 300])
def test_a_client_that_half_closes_may_read_slowly(cluster, eof_after_ms):
    client = cluster.plain(1)
    connection = cluster.entry.process.runtime.reactor.by_session[client("CLIENT", "ID")]
    transmit, connection.transmit = connection.transmit, take_nothing
    send(client, ";".join(["GET large"] * 10))
    cluster.run(eof_after_ms)
    client._client.socket.half_close()
    cluster.run(1500)
    connection.transmit = transmit
    assert len(all_replies(cluster, client)) == 10


@pytest.mark.parametrize("ending", ["close", "half_close"])
def test_after_a_late_eof_the_backlog_runs_once_the_primary_answers(cluster, ending):
    client, primary = cluster.plain(1), cluster.home(1)
    primary.pause()
    send(client, "GET large;" * 5 + "INCR n")
    cluster.run(300)
    getattr(client._client.socket, ending)()
    cluster.run(50)
    primary.resume()
    cluster.run(1000)
    assert cluster.plain(1)("GET", "n") == "1"
