"""`shoal check` and `shoal why` agree, and the commands that the rules advise do what they say.

test_remedies.py does the same for the conditions that nodes report.
"""

import os
import re

import pytest

from shoal.cluster.settings import Layout
from shoal.cluster.slots import key_slot
from tests.sim.conditions.asking import explain, run_line, run_remedy, why
from tests.sim.conditions.clusters import filled
from tests.sim.durable.durable_shard import EVERYSEC, KEY, SNAPSHOTS, cut_replication, send, shut_down
from tests.sim.failover.unfit_primary import start
from tests.sim.migration import move
from tests.sim.nodes.cluster import Cluster, tag_of
from tests.sim.nodes.tool import run_tool

DESTRUCTIVE = re.compile(r"fix-with-unreachable|del-node|--force|FORGET|TAKEOVER")


def address(node):
    return "{}:{}".format(*node.address)


def diagnosed(cluster, cause):
    """Return a finding of `why` and the report of `check`, after comparing the two tools."""
    status, report = run_tool(cluster, "check")
    document = explain(cluster, None)
    findings = document["findings"] + document["cautions"]
    assert status == 0 or document["findings"], "only check sees a problem"
    assert status == 1 or not any(each["can_stop_cluster"] for each in findings), "only why sees an outage"
    advice = " ".join(each["advice"] for each in findings)
    for problem in report["problems"]:
        command = problem["command"].replace("-masters", "-primaries")
        assert command.startswith("shoal why") or command in advice
    return {each["cause"]: each for each in findings}[cause], report


def assert_cured(cluster, key=KEY, value="before"):
    cluster.run(500)
    assert run_tool(cluster, "check", "--strict")[0] == 0
    assert why(cluster, None) == {}
    assert cluster.ask(cluster.owner_of(key_slot(os.fsencode(key))), "GET", key) == value


def test_an_open_slot_is_closed():
    cluster = move.Move((0, 0))
    cluster.send_keys(move.KEY)
    finding, _ = diagnosed(cluster, "open-slot")
    assert run_line(cluster, finding["command"]) == 0
    assert_cured(cluster, move.KEY, "value")


def test_an_unowned_slot_returns_to_its_keys():
    cluster, node = start(0, ())
    cluster.ask(node, "CLUSTER", "DELSLOTS", 0)
    finding, _ = diagnosed(cluster, "uncovered-slot")
    assert run_line(cluster, finding["command"]) == 0
    assert_cured(cluster)


def test_unowned_slots_whose_keys_are_on_a_replica_need_a_takeover_first():
    cluster, primary, replica = start(1, ())
    primary.kill()
    cluster.ask(replica, "CLUSTER", "DELSLOTSRANGE", 0, 16383)
    cluster.run(2000)
    finding, report = diagnosed(cluster, "uncovered-slot")
    assert "shoal fix" not in str(report)
    takeover, fix = re.search(r"send (.*) to the one .* then: (.*)", finding["advice"]).groups()
    cluster.ask(replica, *takeover.split())
    assert run_line(cluster, fix) == 0
    assert run_remedy(cluster, replica) == 0
    assert_cured(cluster)


def test_a_stale_view_is_corrected():
    cluster, _ = start(0)
    owner, mistaken, newest = sorted(cluster.nodes, key=lambda node: node.view.myself.config_epoch)
    slot = owner.view.myself.slot_bits.bit_length() - 1
    cluster.network.cut([mistaken.host], [owner.host, newest.host])
    for node in cluster.nodes:
        cluster.ask(node, "CONFIG", "SET", "cluster-node-timeout", 60_000)
    cluster.ask(mistaken, "CLUSTER", "SETSLOT", slot, "NODE", newest.id)
    finding, _ = diagnosed(cluster, "stale-view")
    cluster.network.heal()
    assert run_line(cluster, finding["advice"].rpartition(": ")[2]) == 0
    assert_cured(cluster)


def test_stray_keys_reach_their_owner():
    cluster = move.Move((0, 0))
    cluster.send_keys(move.KEY)
    for node in cluster.nodes:
        cluster.ask(node, "CLUSTER", "SETSLOT", 0, "STABLE")
    cluster.run(2000)
    finding, _ = diagnosed(cluster, "stray-keys")
    (problem,) = run_tool(cluster, "check", "--search-multiple-owners")[1]["problems"]
    assert cluster.ask(cluster.target, "CLUSTER", "GETKEYSINSLOT", 0, 9) == [move.KEY]
    assert f"{problem['command']} --force" in finding["advice"]
    assert run_line(cluster, f"{problem['command']} --force") == 0
    assert_cured(cluster, move.KEY, "value")


def test_a_handoff_to_a_lost_shard_ends_with_the_keys_on_the_source():
    cluster = move.Move()
    cluster.hold_in_handoff()
    cluster.target.kill()
    cluster.network.heal()
    cluster.run(3000)
    finding, report = diagnosed(cluster, "stalled-migration")
    assert finding["command"] == report["problems"][-1]["command"]
    run_remedy(cluster, cluster.source)
    assert run_remedy(cluster, cluster.source) == 0
    assert_cured(cluster, move.KEY, "value")


@pytest.mark.parametrize("victim", ["primary", "replica"])
def test_a_node_is_given_up_only_after_the_cluster_has_timed_it_out(victim):
    replicas, others = (0, (0,)) if victim == "primary" else (1, ())
    cluster, *_ = start(replicas, others, cluster_node_timeout=8000, cluster_fast_failover="no")
    cluster.nodes[1].kill()
    _, report = diagnosed(cluster, "node-down")
    assert not DESTRUCTIVE.search(f"{report} {why(cluster, None)}")
    cluster.run(8000)
    _, report = diagnosed(cluster, "node-down")
    assert DESTRUCTIVE.search(str(report))
    for problem in report["problems"]:
        assert run_line(cluster, f"{problem['command']} --yes") == 0
    assert run_remedy(cluster, None) == 0
    assert_cured(cluster)


@pytest.mark.parametrize("files", [SNAPSHOTS, EVERYSEC], ids=["snapshots", "aof"])
def test_why_gives_the_time_until_a_stopped_primary_is_replaced(files):
    cluster = Cluster(1, (1, 1, 1), cluster_node_timeout=10_000, **files)
    primary, replica = cluster.shards[1]
    shut_down(cluster, primary)
    cluster.run(4000)
    seconds = int(re.search(r"which ends in (\d+) seconds", str(why(cluster, replica)["node-down"]))[1])
    assert 4 <= seconds <= 6, "the tool takes some time too"
    cluster.run(1000 * (seconds + 1))
    assert replica.server.is_primary


def test_a_takeover_saves_the_keys_of_a_primary_that_has_lost_its_disk_and_the_quorum():
    cluster, primary, replica = start(1, ())
    primary.kill()
    cluster.add_node(primary.host)
    cluster.run(3000)
    _, report = diagnosed(cluster, "majority-lost")
    cluster.ask(replica, *re.search(r"send (.*) to its", report["availability"][0])[1].split())
    cluster.run(1000)
    _, report = diagnosed(cluster, "node-down")
    assert run_line(cluster, report["availability"][0].rpartition(": ")[2]) == 0
    assert_cured(cluster)


def test_voting_replicas_restore_the_failover_of_two_shards():
    cluster, primary, replica = start(1, (1,))
    finding, report = diagnosed(cluster, "too-few-voters")
    assert report["availability"] == [f"{finding['summary']} {finding['advice']}"]
    assert run_line(cluster, finding["command"]) == 0
    cluster.run(2000)
    assert_cured(cluster)
    run_tool(cluster, "call", "ACL", "SETUSER", "default", "-cluster|info")
    assert run_tool(cluster, "check")[1]["availability"] == []
    primary.kill()
    cluster.run_until(lambda: replica.server.is_primary, "the replica takes over")


def test_a_spare_replica_restores_the_third_shard():
    cluster, *_ = start(2, (2,))
    finding, _ = diagnosed(cluster, "too-few-voters")
    assert run_line(cluster, finding["command"]) == 0
    cluster.run(10_000)
    assert_cured(cluster)
    assert sum(node.view.myself.owns_slots for node in cluster.nodes) == 3


@pytest.mark.parametrize("role", ["primary", "replica"])
def test_a_node_that_has_restarted_empty_is_added_again_and_then_its_old_id_is_removed(role):
    cluster, primary, replica = start(1, (1, 1))
    node, seed = (primary, replica) if role == "primary" else (replica, primary)
    node.kill()
    cluster.run(5000)
    node.storage.erase()
    node.start()
    cluster.run(5000)
    document = explain(cluster, seed)
    assert document["findings"][0]["summary"].startswith(f"{address(node)} has restarted without its files")
    assert document["command"].startswith(f"shoal add-node {address(node)} ") and not document["loses_data"]
    assert run_line(cluster, document["command"]) == 0
    assert why(cluster, seed)["node-down"]["summary"].startswith(f"The former {address(node)} ")
    assert run_tool(cluster, f"why {address(node)}", first=seed)[1]["subject"] == "node"
    assert run_remedy(cluster, seed) == 0
    assert_cured(cluster)
    assert node.view.myself.primary.id == seed.id


def test_only_a_copy_that_lacks_writes_is_called_too_old():
    def summary_after(*, has_missed_a_write):
        cluster, primary, replica = start(1, appendonly=True)
        if has_missed_a_write:
            cluster.ask(replica, "CONFIG", "SET", "masteruser", "nobody", "masterauth", "wrong")
            cluster.ask(primary, "CLIENT", "KILL", "TYPE", "replica")
            cluster.ask(primary, "SET", KEY, "missed")
            shut_down(cluster, primary)
        else:
            replica.kill()
            primary.kill()
            replica.start()
        cluster.run(5000)
        return why(cluster, replica)["replica-too-old"]["summary"]

    assert summary_after(has_missed_a_write=True).endswith("its data is too old.")
    assert summary_after(has_missed_a_write=False).endswith("it cannot prove that it has all writes.")


def test_added_replicas_give_a_durable_shard_its_quorum_and_then_a_spare():
    cluster, _, replica = start(1, (), cluster_durable_replicas=1)
    assert run_tool(cluster, "del-node", replica.id, "--yes")[0] == 0
    replica.kill()
    cluster.run(2000)
    for number, cause in enumerate(["durable-no-replicas", "durable-no-spare"]):
        (finding,) = run_tool(cluster, "check")[1]["durable"]
        assert finding["cause"] == cause and finding["advice"] in str(explain(cluster, None))
        line = re.search(r"shoal add-node .*\d", finding["advice"])[0]
        new = cluster.add_node(f"10.0.9.{number + 1}")
        assert run_line(cluster, line.replace("NEW_NODE", address(new))) == 0
        cluster.run(2000)
    assert run_tool(cluster, "check")[1]["durable"] == []
    assert cluster.ask(cluster.owner_of(0), "GETSET", KEY, "after") == "before"


def advised(finding, command):
    """Return the command line, or the chain of them, with which a finding's advice runs `shoal COMMAND`."""
    line = rf"shoal {command}( (NEW_NODE|--primary-id|[\d.]+:\d+|\w{{40}}))+"
    return re.search(rf"{line}( && {line})*", finding["advice"])[0]


@pytest.mark.parametrize(("needed", "replicas", "lost"), [(1, 1, 1), (1, 2, 2), (2, 2, 1)])
def test_a_durable_shard_serves_reads_throughout_and_writes_once_the_dead_are_removed(needed, replicas, lost):
    cluster, primary, *others = start(replicas, (needed, needed), cluster_durable_replicas=needed)
    for node in others[:lost]:
        node.kill()
    cluster.run(3000)
    finding, _ = diagnosed(cluster, "durable-no-replicas")
    assert "add 1 replica with" in finding["advice"] and not finding["command"]
    assert finding["advice"].index("add-node") < finding["advice"].index("del-node")
    removal = advised(finding, "del-node")

    new = cluster.add_node("10.0.9.1")
    cut_replication(cluster, primary, new)
    assert run_line(cluster, advised(finding, "add-node").replace("NEW_NODE", address(new))) == 0
    cluster.run(3000)
    assert cluster.ask(primary, "GET", KEY) == "before"
    finding, _ = diagnosed(cluster, "durable-no-replicas")
    assert "add-node" not in finding["advice"] and not finding["command"]
    assert advised(finding, "del-node") == removal

    cluster.network.heal()
    cluster.run(3000)
    finding, _ = diagnosed(cluster, "durable-no-replicas")
    assert "refuses writes" in finding["summary"] and finding["command"] == removal
    assert cluster.ask(primary, "GET", KEY) == "before"
    assert run_line(cluster, removal) == 0
    assert_cured(cluster)
    assert cluster.ask(primary, "SET", KEY, "after") == "OK"


def test_a_durable_replica_is_replaced_only_after_the_cluster_has_timed_it_out():
    cluster, primary, replica = start(1, (1, 1), cluster_durable_replicas=1, cluster_node_timeout=20_000)
    cluster.network.cut([replica.host], [node.host for node in cluster.nodes if node is not replica])
    replica.kill()
    send(cluster, primary, ("SET", KEY, "unconfirmed"))
    cluster.run(2000)
    assert "-node" not in why(cluster, primary)["durable-no-replicas"]["advice"]
    cluster.run(25_000)
    assert replica.id in advised(why(cluster, primary)["durable-no-replicas"], "del-node")


def test_no_removal_is_called_harmless_for_a_durable_primary_that_has_been_replaced_unawares():
    cluster, primary, *replicas = start(2, (1, 1), cluster_durable_replicas=1)
    cluster.network.cut([primary.host], [node.host for node in cluster.nodes if node is not primary])
    cluster.run_until(lambda: any(node.server.is_primary for node in replicas), "a replica takes over")
    cluster.run(2000)
    (successor,) = (node for node in replicas if node.server.is_primary)
    assert cluster.ask(successor, "SET", KEY, "after") == "OK"
    for node in replicas:
        node.kill()
    cluster.run(5000)
    assert "del-node" not in why(cluster, primary)["durable-no-replicas"]["advice"]


def test_an_added_replica_ends_the_last_copy():
    cluster, primary = start(0, (1, 1))
    finding, _ = diagnosed(cluster, "last-copy")
    assert finding["advice"] == "Add a replica with shoal add-node."
    new = cluster.add_node("10.0.9.1")
    assert run_line(cluster, f"shoal add-node {address(new)} {address(primary)} --replica") == 0
    assert_cured(cluster)


def test_a_failover_spreads_the_voters_over_the_zones():
    cluster, _, replica = start(1, (1, 1))
    for shard, zones in zip(cluster.shards, ("ac", "ab", "bc"), strict=True):
        for node, zone in zip(shard, zones, strict=True):
            cluster.ask(node, "CONFIG", "SET", "availability-zone", zone)
    finding, report = diagnosed(cluster, "zone")
    assert report["availability"] == finding["evidence"]
    cluster.ask(replica, *re.search(r"send (.*) to", finding["advice"])[1].split())
    cluster.run(1000)
    assert_cured(cluster)


def test_a_paused_layout_resumes():
    fleet = filled(Layout(1, 0))
    fleet.ask(fleet.nodes[0], "CONFIG", "SET", "cluster-layout-paused", "yes")
    fleet.run(500)
    finding, _ = diagnosed(fleet, "layout")
    assert run_line(fleet, finding["command"]) == 0
    assert_cured(fleet, tag_of(0), "value")


CHANGES = {
    "users": ("ACL", "SETUSER", "app", "on", "nopass"),
    "eviction": ("CONFIG", "SET", "maxmemory-policy", "allkeys-lru"),
    "functions": (
        "FUNCTION",
        "LOAD",
        "REPLACE",
        "#!lua name=a\nredis.register_function('f', function() end)",
    ),
}


def test_nodes_without_files_are_made_equal_and_not_told_to_save():
    cluster, node = start(0, (0,))
    for kind, change in CHANGES.items():
        cluster.ask(node, *change)
        finding, report = diagnosed(cluster, f"different-{kind}")
        assert [each["advice"] for each in report["differences"]] == [finding["advice"]]
        assert " ".join(change[:2]) in finding["advice"]
        assert not re.search("CONFIG REWRITE|ACL SAVE", finding["advice"])
        assert run_tool(cluster, "call", *change)[0] == 0
    assert_cured(cluster)


def test_one_command_makes_nodes_with_shared_state_equal():
    cluster, node = start(0, (0,), cluster_shared_state=True)
    cluster.ask(node, *CHANGES["eviction"])
    finding, _ = diagnosed(cluster, "different-eviction")
    command = re.search(r"Send (.*) to any node", finding["advice"])[1]
    cluster.ask(node, *command.split(), *CHANGES["eviction"][2:])
    assert_cured(cluster)


@pytest.mark.parametrize("replicas", [(0, 0, 0), (1, 1, 1)], ids=str)
def test_no_command_gives_up_the_nodes_beyond_a_partition(replicas):
    cluster = Cluster(0, replicas)
    inside = [cluster.nodes[0], *cluster.shards[1][1:]]
    outside = [node for node in cluster.nodes if node not in inside]
    cluster.network.cut([node.host for node in inside], [node.host for node in outside])
    cluster.run(3000)
    published = {node.address: node.address for node in inside}

    _, explanation = run_tool(cluster, "why cluster", published=published)
    assert "beyond a partition" in str(explanation["findings"][0])
    status, report = run_tool(cluster, "check", published=published)
    assert status == 1
    assert not DESTRUCTIVE.search(f"{report} {explanation}")
    status, report = run_tool(cluster, "fix", "--yes", published=published)
    assert status == 1
    assert "Do not use --fix-with-unreachable-primaries" in report["errors"][-1]
