"""Every node answers as a Sentinel."""

from __future__ import annotations

import pytest

from tests.sim.single_shard.sentinel_replies import as_map, place
from tests.sim.single_shard.shard import Shard

pytestmark = pytest.mark.smoke


@pytest.fixture
def shard() -> Shard:
    return Shard(cluster_sentinel_name="jobs")


def test_each_node_names_the_primary_its_replicas_and_the_other_nodes(shard) -> None:
    replicas = {node.host for node in shard.nodes if node is not shard.primary}
    for node in shard.nodes:
        client = shard.open(node)
        assert client("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "jobs") == place(shard.primary).split()
        assert client("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster") is None
        assert client("SENTINEL", "MASTER", "mymaster") == "ERR No such master with that name"
        (primary,) = map(as_map, client("SENTINEL", "MASTERS"))
        assert (primary["ip"], primary["flags"], primary["num-slaves"]) == (shard.primary.host, "master", "2")
        listed = map(as_map, client("SENTINEL", "SLAVES", "jobs"))
        states = {each["ip"]: (each["flags"], each["master-link-status"]) for each in listed}
        assert states == dict.fromkeys(replicas, ("slave", "ok"))
        others = {as_map(each)["runid"] for each in client("SENTINEL", "SENTINELS", "jobs")}
        assert others == {other.id for other in shard.nodes} - {client("SENTINEL", "MYID")}
        assert client.info("INFO", "sentinel")["master0"].startswith(
            f"name=jobs,status=ok,address={primary['ip']}:"
        )


@pytest.mark.parametrize("asked", [[0], [1], [2], [0, 1, 2]])
def test_any_node_starts_a_failover_and_all_announce_it(shard, asked) -> None:
    former, listeners = shard.primary, [shard.open(node) for node in shard.nodes]
    for listener in listeners:
        listener("SUBSCRIBE", "+switch-master")
    for at in asked:
        shard.connect(shard.nodes[at]).send(("SENTINEL", "FAILOVER", "jobs"))
    shard.run_until(lambda: former.view.myself.is_replica and shard.is_settled(), "the roles change")
    shard.run(1000)
    for listener in listeners:
        assert listener.drain() == [
            ["message", "+switch-master", f"jobs {place(former)} {place(shard.primary)}"]
        ]


def test_a_replica_that_may_not_take_over_is_not_chosen(shard) -> None:
    for node in shard.nodes:
        shard.ask(node, "CONFIG", "SET", "cluster-replica-no-failover", "yes")
    shard.run(2000)
    assert shard.open(shard.primary)("SENTINEL", "FAILOVER", "jobs").startswith("NOGOODSLAVE")


def test_a_replica_that_is_down_is_announced_and_flagged(shard) -> None:
    replica, primary = shard.replica, shard.primary
    listener = shard.open(primary)
    listener("PSUBSCRIBE", "?sdown")
    replica.kill()
    details = f"slave {replica.host}:{replica.address[1]} {place(replica)} @ jobs {place(primary)}"
    assert listener.receive() == ["pmessage", "?sdown", "+sdown", details]
    flags = {as_map(each)["flags"] for each in shard.ask(primary, "SENTINEL", "REPLICAS", "jobs")}
    assert flags == {"slave", "s_down,slave,disconnected"}
    replica.start()
    shard.run_until(shard.is_settled, "it is back")
    shard.run(200)
    assert ["pmessage", "?sdown", "-sdown", details] in listener.drain()


def test_an_application_user_may_ask_but_not_fail_over(shard) -> None:
    client = shard.open(shard.replica)
    client("ACL", "SETUSER", "app", "on", ">secret", "+@all", "-@dangerous")
    client("AUTH", "app", "secret")
    assert as_map(client("SENTINEL", "MASTER", "jobs"))["name"] == "jobs"
    assert client("SENTINEL", "FAILOVER", "jobs").startswith("NOPERM")
