"""A short outage delays plain clients, a long one closes them all, and a former primary shows no old data."""

from __future__ import annotations

import pytest

from shoal.node.server.cluster.outage import GRACE_MS
from shoal.node.server.cluster.single_shard.command_check import JUST_DEMOTED_MS
from shoal.node.server.metrics.readiness import why_not_primary
from tests.sim.durable.durable_shard import wait_for_members
from tests.sim.nodes.cluster import NODE_TIMEOUT_MS
from tests.sim.nodes.node import PORT
from tests.sim.single_shard.shard import CLOSED, Shard, wait_until_all_vote

SHORT_MS = NODE_TIMEOUT_MS + GRACE_MS


def voting_shard(durable: int = 1, **directives) -> Shard:
    shard = Shard(cluster_replicas_vote=True, cluster_durable_replicas=durable, appendonly=True, **directives)
    wait_until_all_vote(shard)
    if durable:
        wait_for_members(shard, shard.nodes)
    return shard


def shard_with_one_replica() -> Shard:
    """The primary is the only voter, so it keeps its majority, as with a witness."""
    shard = Shard(cluster_durable_replicas=1, appendonly=True)
    shard.nodes[2].kill()
    shard.run(2 * NODE_TIMEOUT_MS)
    return shard


class Application:
    """The connections of a worker, which acknowledges a job with a transaction."""

    def __init__(self, shard: Shard) -> None:
        self.all = [shard.open(shard.primary) for _ in range(5)]
        self.writer, self.fetcher, self.reader, self.subscriber, self.pooled = self.all
        self.fetcher.send("BRPOP", "jobs", 0)
        self.reader.send("XREAD", "BLOCK", 0, "STREAMS", "events", "$")
        self.subscriber("SUBSCRIBE", "control")
        self.pooled("GET", "a")
        self.writer("DEL", "a")

    def write(self) -> None:
        for command in [("MULTI",), ("RPUSH", "jobs", "job"), ("XADD", "events", "1-1", "a", 1), ("EXEC",)]:
            self.writer.send(*command)

    def check_goes_on(self) -> None:
        assert [self.writer.receive() for _ in range(4)] == ["OK", "QUEUED", "QUEUED", [1, "1-1"]]
        assert self.fetcher.receive() == ["jobs", "job"]
        assert self.reader.receive()[0][0] == "events"
        assert all(connection.is_open for connection in self.all)


def test_the_restart_of_a_replica_only_delays_clients() -> None:
    shard = shard_with_one_replica()
    application, replica = Application(shard), shard.replica
    replica.kill()
    shard.run(20)
    application.write()
    for _ in range(8):
        shard.run(500)
        assert application.pooled("GET", "a") is None
        assert why_not_primary(shard.primary.server) is None
    replica.start()
    application.check_goes_on()


@pytest.mark.parametrize("durable", [0, 1])
@pytest.mark.parametrize("is_silent", [False, True])
def test_a_brief_loss_of_the_majority_only_delays_clients(durable, is_silent) -> None:
    shard = voting_shard(durable)
    primary, restarting, down = shard.nodes
    application = Application(shard)
    down.kill(loses_power=is_silent)
    restarting.kill(loses_power=is_silent)
    shard.run_until(lambda: not primary.view.state_ok, "the majority is lost")
    application.write()
    application.pooled.send("GET", "a")
    shard.run(1500)
    assert not application.pooled.drain()
    restarting.start()
    application.check_goes_on()
    assert application.pooled.receive() is None


def test_a_long_outage_closes_all_connections_of_an_application_together() -> None:
    shard = shard_with_one_replica()
    application, operator, replica = Application(shard), shard.open(shard.primary), shard.replica
    replica.pause()
    shard.open(shard.primary).send("SET", "unconfirmed", 1)
    replica.kill()
    shard.run(20)
    application.writer.send("SET", "a", 1)
    shard.run(SHORT_MS - 300)
    assert all(connection.is_open for connection in application.all)
    shard.run(600)
    assert not any(connection.is_open for connection in application.all)
    assert operator("PING") == "PONG"

    worker = shard.open(shard.primary)
    assert worker("BRPOP", "jobs", 1) is None
    assert shard.open(shard.primary)("LPOP", "jobs") is CLOSED
    worker.send("BRPOP", "jobs", 1)
    replica.start()
    assert worker.receive() is None


@pytest.mark.parametrize("writes", [False, True])
def test_after_noreplicas_the_connections_close_once_a_worker_can_start_again(writes) -> None:
    shard = shard_with_one_replica()
    application, replica = Application(shard), shard.replica
    replica.kill()
    shard.run(SHORT_MS + 300)
    assert application.pooled("GET", "a") is None
    if writes:
        assert application.writer("SET", "a", 1).startswith("NOREPLICAS")
    shard.run(1000)
    assert all(connection.is_open for connection in application.all)
    replica.start()
    shard.run_until(lambda: not shard.primary.server.gates.cannot_confirm, "the replica is back")
    shard.run(100)
    assert {connection.is_open for connection in application.all} == {not writes}
    assert shard.ask(shard.primary, "SET", "a", 1) == "OK"


def test_a_held_reply_waits_while_no_other_node_can_be_the_primary() -> None:
    shard = voting_shard()
    primary, *others = shard.nodes
    worker = shard.open(primary)
    worker("RPUSH", "jobs", "job")
    for node in others:
        node.pause()
    worker.send("LPOP", "jobs")
    for node in others:
        node.kill()
    shard.run(3 * SHORT_MS)
    for node in others:
        node.start()
    assert worker.receive() == "job"


@pytest.mark.parametrize("durable", [0, 1])
def test_a_primary_that_is_cut_off_closes_all_connections_soon_after_it_notices(durable) -> None:
    shard = voting_shard(durable, cluster_node_timeout=4000)
    former, *others = shard.nodes
    application = Application(shard)
    shard.network.cut([former.host], [node.host for node in others])
    application.writer.send("SET", "a", 1)
    shard.run_until(lambda: not former.view.state_ok, "it notices")
    shard.run(GRACE_MS + 300)
    assert not any(connection.is_open for connection in application.all)


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("durable", [0, 1])
def test_a_former_primary_serves_no_key_until_it_has_synced(durable, restarts) -> None:
    shard = voting_shard(durable, appendfsync="always")
    former, *others = shard.nodes
    hosts = [node.host for node in others]
    shard.network.cut([former.host], hosts)
    shard.open(former).send("SET", "order", "lost")
    shard.run_until(lambda: any(node.server.is_primary for node in others), "a failover")
    shard.network.heal()
    shard.network.cut([former.host], hosts, PORT)
    shard.run_until(lambda: not former.server.is_primary, "it is demoted")
    if restarts:
        shard.ask(former, "CLUSTER", "SAVECONFIG")
        former.kill()
        former.start()
    shard.run_until(lambda: former.view.state_ok, "it hears the others")
    shard.run(100)
    assert former.server.keyspace.databases[0].peek(b"order") is not None
    explicit = shard.open(former)
    explicit("READONLY")
    assert explicit("GET", "order") == shard.open(former)("GET", "order") == CLOSED
    assert shard.open(former)("KEYS", "*") == CLOSED
    shard.network.heal()
    shard.run_until(shard.is_settled, "it syncs")
    assert shard.open(former)("GET", "order") is None


@pytest.mark.parametrize(
    "read", [("GET", "a"), ("KEYS", "*"), ("EVAL_RO", "return redis.call('get', 'a')", 0)]
)
def test_with_linearizable_reads_a_former_primary_needs_readonly_at_first(read) -> None:
    shard = voting_shard(cluster_durable_linearizable_reads=True)
    former = shard.primary
    shard.ask(former, "SET", "a", "a")
    shard.fail_over()
    assert shard.open(former)(*read) == CLOSED
    explicit = shard.open(former)
    explicit("READONLY")
    assert explicit(*read) in ("a", ["a"])
    shard.run(JUST_DEMOTED_MS + 200)  # a connection gets the time of the last turn
    assert shard.open(former)(*read) in ("a", ["a"])


@pytest.mark.parametrize("is_linearizable", [False, True])
def test_with_linearizable_reads_a_new_replica_drops_the_clients_that_knew_it_as_a_spare(is_linearizable):
    shard = Shard(spare=True, cluster_durable_replicas=1, cluster_durable_linearizable_reads=is_linearizable)
    (spare,) = shard.shards[1]
    shard.ask(shard.primary, "SET", "a", "a")
    client = shard.open(spare)
    assert client("ROLE")[0] == "master"
    shard.ask(spare, "CLUSTER", "REPLICATE", shard.primary.id)
    shard.run_until(lambda: spare.server.gates.first_sync_ms is not None, "it syncs")
    shard.run(200)
    assert client("GET", "a") == (CLOSED if is_linearizable else "a")
    assert shard.open(spare)("GET", "a") == "a"


def test_masterdown_does_not_let_a_spares_client_keep_its_connection():
    shard = Shard(
        spare=True,
        cluster_durable_replicas=1,
        cluster_durable_linearizable_reads=True,
        replica_serve_stale_data=False,
    )
    (spare,) = shard.shards[1]
    client = shard.open(spare)
    shard.ask(shard.primary, "CONFIG", "SET", "repl-diskless-sync-delay", 5)
    shard.ask(spare, "CLUSTER", "REPLICATE", shard.primary.id)
    shard.run(200)
    assert shard.open(spare)("GET", "a").startswith("MASTERDOWN")
    assert client("GET", "a") == CLOSED


def test_masterdown_does_not_let_a_former_primarys_client_keep_its_connection():
    shard = voting_shard(cluster_durable_linearizable_reads=True, replica_serve_stale_data=False)
    former, successor = shard.primary, shard.replica
    shard.ask(former, "CONFIG", "SET", "masteruser", "nobody", "masterauth", "wrong")  # it cannot sync
    shard.ask(successor, "CLUSTER", "FAILOVER")
    shard.run_until(lambda: former.view.myself.is_replica, "it steps down")
    shard.run(200)
    client = shard.open(former)
    assert former.server.gates.first_sync_ms is None
    assert client("GET", "a") == CLOSED


def test_with_linearizable_reads_a_restarted_replica_keeps_its_early_clients():
    shard = voting_shard(cluster_durable_linearizable_reads=True)
    replica = shard.replica
    shard.ask(shard.primary, "CONFIG", "SET", "repl-diskless-sync-delay", 1)
    replica.kill()
    replica.start()
    client = shard.open(replica)
    assert replica.server.gates.first_sync_ms is None
    shard.run_until(lambda: replica.server.gates.first_sync_ms is not None, "it syncs")
    assert client("GET", "a") is None
