"""SENTINEL FAILOVER promotes the best replica or refuses, and the answers about replicas are true."""

from __future__ import annotations

from typing import Any

import pytest

from shoal.cluster import packets
from shoal.cluster.health import reports
from shoal.cluster.slots import SLOT_COUNT
from tests.sim.nodes.cluster import Cluster
from tests.sim.nodes.node import Node
from tests.sim.single_shard.sentinel_replies import as_map, place
from tests.sim.single_shard.shard import Shard

FAILOVER = ("SENTINEL", "FAILOVER", "mymaster")


def voting(**directives: Any) -> tuple[Shard, Node, Node, Node]:
    """A shard, its primary and its replicas. The first replica wins all ties."""
    shard = Shard(cluster_replicas_vote=True, **directives)
    shard.run_until(lambda: all(len(node.view.voter_ids) == 3 for node in shard.nodes), "all vote")
    shard.ask(shard.primary, "SET", "a", 1)
    shard.run(1500)
    first, second = sorted(shard.nodes[1:], key=lambda node: node.id)
    return shard, shard.primary, first, second


def answer(cluster: Cluster, node: Node, *command: str) -> str:
    return str(cluster.ask_all(node, [command])[0])


def listed(shard: Shard, node: Node, field: str) -> dict[str, str]:
    replicas = map(as_map, shard.ask(node, "SENTINEL", "REPLICAS", "mymaster"))
    return {replica["runid"]: replica[field] for replica in replicas}


def break_link(shard: Shard, replica: Node) -> None:
    shard.ask(replica, "CONFIG", "SET", "masteruser", "nobody", "masterauth", "wrong")
    shard.ask(replica, "CLIENT", "KILL", "TYPE", "master")


def configure(shard: Cluster, node: Node, directive: str, value: str | int) -> None:
    shard.ask(node, "CONFIG", "SET", directive, value)
    shard.run(300)


@pytest.fixture
def earlier_releases(monkeypatch) -> set[str]:
    """The ids of nodes that neither send nor read health reports and requests for a failover."""
    ids: set[str] = set()

    def unless_earlier(real):
        return lambda context, *arguments: context.myself.id in ids or real(context, *arguments)

    monkeypatch.setattr(reports, "announce", unless_earlier(reports.announce))
    monkeypatch.setattr(reports, "send", unless_earlier(reports.send))
    monkeypatch.setattr(packets, "_on_health_message", unless_earlier(packets._on_health_message))
    return ids


def downgrade(shard: Shard, node: Node, earlier_releases: set[str]) -> None:
    earlier_releases.add(node.id)
    node.kill()
    node.start()
    shard.run_until(shard.is_settled, "it is back")
    shard.run(3000)


@pytest.mark.parametrize("asked", range(3))
@pytest.mark.parametrize("durable", [0, 1])
def test_a_replica_without_a_link_is_reported_and_passed_over(asked, durable) -> None:
    shard, _, broken, healthy = voting(cluster_durable_replicas=durable)
    break_link(shard, broken)
    shard.run(2500)
    for node in shard.nodes:
        assert listed(shard, node, "master-link-status") == {broken.id: "err", healthy.id: "ok"}
        assert 1000 < int(listed(shard, node, "master-link-down-time")[broken.id]) < 3000
    assert answer(shard, shard.nodes[asked], *FAILOVER) == "OK"
    assert healthy.view.myself.is_primary


def test_without_a_linked_replica_the_request_is_refused_and_writes_go_on() -> None:
    shard, primary, *replicas = voting()
    for replica in replicas:
        break_link(shard, replica)
    assert answer(shard, primary, *FAILOVER).startswith("NOGOODSLAVE")
    assert not primary.server.pause.until_ms


def test_a_replica_that_hangs_is_passed_over_before_the_node_timeout() -> None:
    shard, primary, hung, healthy = voting(cluster_node_timeout=20_000)
    hung.pause()
    assert answer(shard, primary, *FAILOVER) == "OK"
    assert healthy.view.myself.is_primary


def test_a_failover_that_does_not_finish_is_an_error() -> None:
    shard, primary, *replicas = voting()
    for replica in replicas:
        shard.ask(replica, "CLIENT", "PAUSE", 20_000, "WRITE")
    shard.ask(primary, "SET", "a", 2)
    assert "timed out" in answer(shard, primary, *FAILOVER)
    shard.run(25_000)
    assert shard.primary is primary


def test_a_hung_primary_is_replaced_at_once_in_durable_mode() -> None:
    shard, primary, behind, ahead = voting(cluster_durable_replicas=1, cluster_node_timeout=25_000)
    shard.network.cut([primary.host], [behind.host])
    shard.ask(primary, "SET", "a", 2)
    primary.pause()
    began = shard.scheduler.now
    assert answer(shard, behind, *FAILOVER) == "OK"
    assert shard.scheduler.now < began + 2000
    assert shard.ask(ahead, "GET", "a") == "2"
    assert ahead.view.myself.is_primary


def test_a_hung_primary_is_kept_in_default_mode_also_when_it_wakes() -> None:
    shard, primary, replica, _ = voting(cluster_node_timeout=25_000)
    primary.pause()
    assert answer(shard, replica, *FAILOVER).startswith("NOGOODSLAVE The primary does not answer")
    primary.resume()
    shard.run(8000)
    assert shard.primary is primary


def test_a_stale_replica_does_not_replace_a_dead_primary() -> None:
    shard, primary, stale, fresh = voting()
    for replica in (stale, fresh):
        configure(shard, replica, "cluster-replica-no-failover", "yes")
    break_link(shard, stale)
    assert shard.ask_all(primary, [("SET", "a", 2), ("WAIT", 1, 0)]) == ["OK", 1]
    shard.run(60_000)
    primary.kill()
    shard.run(3000)
    configure(shard, stale, "cluster-replica-no-failover", "no")
    assert answer(shard, fresh, *FAILOVER).startswith("NOGOODSLAVE")
    shard.run(8000)
    assert stale.view.myself.is_replica


def test_two_nodes_refuse_without_their_primary() -> None:
    pair = Cluster(1, (1,), cluster_single_shard=True, cluster_replicas_vote=True)
    pair.nodes[0].kill()
    pair.run(3000)
    assert answer(pair, pair.nodes[1], *FAILOVER).startswith("NOQUORUM")


@pytest.mark.parametrize("order", [(0, 1, 2), (2, 1, 0), (1, 2, 0)])
def test_a_request_to_each_node_in_turn_causes_one_failover(order) -> None:
    shard, former, first, _ = voting()
    epoch = former.view.current_epoch
    assert [answer(shard, shard.nodes[at], *FAILOVER) for at in order] == ["OK"] * 3
    shard.run(8000)
    assert (shard.primary, former.view.current_epoch) == (first, epoch + 1)


def test_each_request_to_the_same_node_causes_a_failover() -> None:
    shard, asked, *_ = voting()
    for _ in range(4):
        former = shard.primary
        assert answer(shard, asked, *FAILOVER) == "OK"
        shard.run_until(shard.is_settled, "the replicas follow")
        shard.run(150)
        assert shard.primary is not former


def test_a_second_client_of_the_same_node_is_told_of_the_first() -> None:
    shard, primary, hung, _ = voting()
    hung.pause()
    shard.open(primary).send(*FAILOVER)
    assert answer(shard, primary, *FAILOVER).startswith("INPROG")


def test_a_transaction_starts_the_failover_without_waiting() -> None:
    shard, _, first, second = voting()
    assert shard.ask_all(second, [("MULTI",), FAILOVER, ("EXEC",)])[-1] == ["OK"]
    shard.run_until(lambda: first.view.myself.is_primary, "it takes over")


@pytest.mark.parametrize("priority", [0, 200])
@pytest.mark.parametrize("cause", ["request", "kill", "shutdown"])
def test_the_priority_is_shown_and_decides_between_equal_replicas(priority, cause) -> None:
    shard, primary, avoided, preferred = voting()
    configure(shard, avoided, "replica-priority", priority)
    for node in shard.nodes:
        assert listed(shard, node, "slave-priority") == {avoided.id: str(priority), preferred.id: "100"}
    if cause == "request":
        shard.ask(avoided, *FAILOVER)
    elif cause == "kill":
        primary.kill()
    else:
        shard.open(primary).send("SHUTDOWN", "FAILOVER")
    shard.run(5000)
    assert shard.primary is preferred


def test_in_an_election_more_data_beats_a_better_priority() -> None:
    shard, primary, behind, ahead = voting()
    configure(shard, behind, "replica-priority", 1)
    break_link(shard, behind)
    shard.ask_all(primary, [("SET", "a", 2), ("WAIT", 1, 0)])
    primary.kill()
    shard.run(5000)
    assert shard.primary is ahead


def test_an_ordinary_cluster_ignores_the_priority() -> None:
    cluster = Cluster(1, (1, 0, 0), replica_priority=0)
    primary, replica = cluster.shards[0]
    primary.kill()
    cluster.run_until(lambda: replica.view.myself.is_primary, "it takes over")


def test_a_replica_that_is_not_announced_is_left_out() -> None:
    shard, _, hidden, shown = voting()
    configure(shard, hidden, "replica-announced", "no")
    for node in shard.nodes:
        assert listed(shard, node, "replica-announced") == {shown.id: "1"}


def test_an_earlier_release_keeps_no_report_and_is_the_last_choice(earlier_releases) -> None:
    shard, primary, earlier, current = voting()
    configure(shard, earlier, "replica-priority", 5)
    downgrade(shard, earlier, earlier_releases)
    assert listed(shard, primary, "slave-priority")[earlier.id] == "100"
    assert answer(shard, primary, *FAILOVER) == "OK"
    assert current.view.myself.is_primary


def test_nodes_of_an_earlier_release_hand_over_and_take_over(earlier_releases) -> None:
    shard, primary, earlier, current = voting()
    downgrade(shard, earlier, earlier_releases)
    for node in (primary, current):
        configure(shard, node, "replica-priority", 0)
    assert answer(shard, current, *FAILOVER) == "OK"
    assert earlier.view.myself.is_primary
    configure(shard, current, "replica-priority", 1)
    shard.run(2000)
    assert answer(shard, primary, *FAILOVER) == "OK"
    assert current.view.myself.is_primary


@pytest.mark.parametrize(("replicas", "verdict"), [(1, "NOQUORUM 3 usable"), (2, "OK 3 usable")])
def test_the_quorum_check_counts_the_takeover_quorum(replicas, verdict) -> None:
    five = Cluster(
        1,
        (4,),
        (SLOT_COUNT,),
        cluster_single_shard=True,
        cluster_replicas_vote=True,
        cluster_durable_replicas=replicas,
    )
    five.run(5000)
    assert answer(five, five.nodes[4], "SENTINEL", "CKQUORUM", "mymaster").startswith("OK 5 usable")
    for node in five.nodes[:2]:
        node.kill()
    five.run(8000)
    assert five.is_settled() == verdict.startswith("OK")
    assert answer(five, five.nodes[4], "SENTINEL", "CKQUORUM", "mymaster").startswith(verdict)


def test_a_replica_that_is_cut_off_names_the_last_primary() -> None:
    shard, primary, alone, other = voting()
    shard.network.cut([alone.host], [primary.host, other.host])
    shard.run(5000)
    assert shard.ask(alone, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster") == place(primary).split()


def test_a_primary_whose_address_is_taken_is_not_named() -> None:
    shard, primary, replica, _ = voting(cluster_node_timeout=8000, cluster_fast_failover="no")
    listener, former = shard.open(replica), primary.id
    listener("SUBSCRIBE", "+switch-master")
    primary.kill()
    shard.nodes.remove(primary)
    shard.add_node(primary.host)
    shard.run_until(lambda: replica.view.nodes[former].noaddr, "another node answers there")
    assert shard.ask(replica, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster") is None
    assert shard.ask(replica, "SENTINEL", "MASTERS") == []
    assert answer(shard, replica, "SENTINEL", "MASTER", "mymaster").startswith("IDONTKNOW")
    assert set(listed(shard, replica, "master-port").values()) == {str(primary.address[1])}
    assert listener.receive()[2].startswith(f"mymaster {place(primary)} ")
