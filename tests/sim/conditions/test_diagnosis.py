"""What the tool says about states that look like others, or like none."""

import pytest

from shoal.cli.diagnosis import rules
from shoal.cluster.settings import Layout
from shoal.cluster.slot_sets import ALL_SLOTS
from shoal.node.server.jobs.memory_usage import EMPTY_SERVER_BYTES
from tests.sim.checkers import Violation
from tests.sim.checkers.diagnosis import check_explained, served_slots
from tests.sim.conditions.asking import explain, run_remedy, why
from tests.sim.conditions.clusters import filled, replicas, restart_cut_off, sharing
from tests.sim.durable.durable_shard import KEY, shut_down
from tests.sim.failover.unfit_primary import logged, start
from tests.sim.nodes.cluster import tag_of
from tests.sim.nodes.node import BUS_PORT, PORT
from tests.sim.nodes.tool import run_tool

GIVE_UP = "--fix-with-unreachable-primaries"


def catching_up():
    cluster, node = sharing(replicas=0)
    restart_cut_off(cluster, node)
    cluster.run(3000)
    return cluster, node


def test_a_node_that_serves_no_key_fails_a_strict_check():
    cluster, _ = catching_up()
    status, document = run_tool(cluster, "check", "--strict")
    assert (status, [each["cause"] for each in document["reasons"]]) == (1, ["catching-up"])


def test_a_member_that_has_not_caught_up_runs_a_repair_but_nothing_on_keys():
    cluster, node = catching_up()
    assert cluster.ask_all(node, [("MULTI",), ("CLUSTER", "SETSLOT", 0, "STABLE"), ("EXEC",)])[-1] == ["OK"]
    for commands in ([("FLUSHALL",)], [("MULTI",), ("GET", KEY)], [("MULTI",), ("EXEC", "XX", KEY)]):
        assert "has not caught up" in str(cluster.ask_all(node, commands)[-1])


def test_the_checker_notices_a_diagnosis_that_ignores_the_nodes(monkeypatch):
    cluster, _ = catching_up()
    unserved = ALL_SLOTS - sum(map(served_slots, cluster.nodes))
    check_explained(cluster.nodes, unserved)
    monkeypatch.setattr(rules, "with_node_conditions", lambda poll, findings: findings)
    with pytest.raises(Violation, match="names no reason"):
        check_explained(cluster.nodes, unserved)


def test_a_wiped_node_is_not_looked_for_at_the_address_of_the_seed():
    fleet = filled(Layout(1, 2))
    fleet.ask(primary := fleet.owner_of(0), "CONFIG", "SET", "cluster-layout-paused", "yes")
    fleet.wipe(replicas(fleet)[0])
    fleet.run(3000)
    finding = why(fleet, primary)["node-down"]
    assert f"answers at {primary.host}" not in str(finding) and "start it again" not in finding["advice"]
    assert "another node has taken its address" in finding["summary"]


@pytest.mark.parametrize("moves", [False, True])
@pytest.mark.parametrize("lost", [1, 2])
def test_each_node_names_the_command_that_gives_up_lost_shards(lost, moves):
    fleet = filled(Layout(3, 0))
    for node in fleet.nodes[:lost]:
        fleet.wipe(node, moves=moves)
    fleet.run(5000)
    for node in fleet.nodes:
        found = str(why(fleet, node))
        assert GIVE_UP in found and "shoal create" not in found


def test_a_zone_with_most_voters_gets_a_warning():
    fleet = filled(Layout(1, 2))
    for zones in ("abc", "aaa", "aab"):
        for node, zone in zip(fleet.nodes, zones, strict=True):
            fleet.ask(node, "CONFIG", "SET", "availability-zone", zone)
        assert ("zone" in why(fleet, node)) == (zones == "aab")


def test_a_primary_that_serves_without_its_keys_gets_a_warning_and_so_does_their_copy():
    cluster, primary, replica = start(1)
    replica.kill()
    primary.kill()
    primary.storage.erase(keep=[primary.nodes_conf.NAME])
    primary.start()
    cluster.run_until(cluster.is_settled, "it gives up")
    assert "lost-keys" in why(cluster, primary)
    replica.start()
    cluster.run_until(lambda: logged(cluster, "They are kept in"), "the replica keeps its keys")
    assert "shoal restore" in why(cluster, primary)["kept-copy"]["advice"]


def test_a_drain_that_evicts_gets_a_warning():
    fleet = filled(Layout(2, 0), maxmemory_policy="allkeys-random")
    for slot in (0, 16383):
        node = fleet.owner_of(slot)
        fleet.ask_all(node, [("SET", f"{tag_of(slot)}{n}", "v" * 10_000) for n in range(20)])
        fleet.ask(node, "CONFIG", "SET", "maxmemory", EMPTY_SERVER_BYTES + 350_000)
    fleet.set_layout(Layout(1, 0))
    assert "evicted-for-slots" in why(fleet.settle(), node)


@pytest.mark.parametrize("link", ["refuses", "is silent"])
def test_a_migration_that_keeps_failing_is_a_problem(link):
    fleet = filled(Layout(2, 0), repl_timeout=3)
    first, second = fleet.nodes
    paths = {(first.host, second.host, PORT), (second.host, first.host, PORT)}
    if link == "refuses":
        fleet.network.refuse(paths)
    else:
        fleet.network.cut([first.host], [second.host], PORT)
    fleet.set_layout(Layout(1, 0))
    fleet.run(10_000)
    for node in fleet.nodes * 2:
        status, document = run_tool(fleet, "why cluster", first=node)
        assert status == 1
        assert document["findings"][0]["cause"] == "failing-migration"
        assert "client port" in document["findings"][0]["advice"]
    fleet.network.stop_refusing(paths)
    fleet.network.heal()
    assert "failing-migration" not in why(fleet.settle(), first)


def test_a_node_that_cannot_dial_is_reported_instead_of_its_healthy_peers():
    fleet = filled(Layout(3, 0))
    node, *peers = fleet.nodes
    fleet.network.refuse({(node.host, peer.host, BUS_PORT) for peer in peers})
    fleet.run(10_000)
    (finding,) = [each for each in explain(fleet, peers[0])["findings"] if each["cause"] == "bus-blocked"]
    assert finding["summary"].startswith(f"{node.host}:{PORT} cannot connect")


def test_a_primary_whose_client_port_keeps_out_a_replica_too_must_stop_before_it_is_given_up():
    fleet = filled(Layout(3, 1))
    primary = fleet.owner_of(0)
    seed = fleet.owner_of(16383)
    reachable = {node.address: node.address for node in (seed, *fleet.nodes) if node is not primary}
    document = explain(fleet, seed, published=reachable)
    assert not document["command"] and "stop it" not in str(document["findings"])
    fleet.network.refuse({(node.host, primary.host, PORT) for node in fleet.nodes})
    fleet.run(3000)
    fleet.ask(primary, "SET", tag_of(0), "missed")
    document = explain(fleet, seed, published=reachable)
    assert not document["command"] and "stop it" in str(document["findings"])
    shut_down(fleet, primary)
    fleet.run(4000)
    assert run_remedy(fleet, seed) == 0
    assert fleet.ask(fleet.owner_of(0), "GET", tag_of(0)) == "value"
