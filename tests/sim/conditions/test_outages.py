"""`check`, `fix` and `why` agree with clients about an outage, and the printed command ends it."""

import pytest

from shoal.cli.diagnosis import service
from shoal.cli.errors import CliError
from shoal.cli.observe.cluster_poll import poll_from_view
from shoal.cluster.settings import Layout
from tests.sim.conditions.asking import explain, run_remedy, why
from tests.sim.conditions.clusters import filled
from tests.sim.durable.durable_shard import KEY
from tests.sim.failover.unfit_primary import start
from tests.sim.nodes.cluster import Cluster, tag_of
from tests.sim.nodes.gray_faults import hang_disk
from tests.sim.nodes.tool import run_tool

FIRST_KEY = tag_of(0)
FORCE = ("--fix-with-unreachable-primaries", "--yes")


def shard_of(cluster, slot=0):
    primary = cluster.owner_of(slot)
    ids = {replica.id for replica in primary.view.myself.replicas}
    return primary, *(node for node in cluster.alive if node.id in ids)


def power_failure(cluster, lost):
    """All nodes lose power after their last fsync, and all but one return."""
    cluster.run(2000)
    for node in cluster.nodes:
        node.kill(loses_power=True)
    for node in cluster.nodes:
        if node is not lost:
            node.start()


def blocked_shard():
    fleet = filled(Layout(2, 1), cluster_durable_replicas=1)
    primary, replica = shard_of(fleet)
    power_failure(fleet, lost=replica)
    fleet.wipe(replica)
    return fleet, primary


def assert_serves(cluster, key=FIRST_KEY, value="value"):
    assert cluster.ask(cluster.owner_of(0), "GETSET", key, "new") == value
    assert run_tool(cluster, "check")[0] == 0


def test_a_shard_that_waits_for_a_replaced_member_fails_check_and_fix_until_the_printed_command_has_run():
    fleet, primary = blocked_shard()
    fleet.run(5000)
    for command in (["check"], ["fix"], ["fix", *FORCE, "--dry-run"]):
        status, document = run_tool(fleet, *command)
        assert (status, document["sound"]) == (1, False)
        assert [each["node"] for each in document["outages"]] == [primary.id]
    document = explain(fleet, primary)
    (root,) = (each for each in document["findings"] + document["cautions"] if not each["is_symptom"])
    assert root is document["findings"][0] and root["cause"] == "durable-waiting"
    assert document["loses_data"] and root["advice"].index("Start") < root["advice"].index("loses")
    assert run_remedy(fleet, primary) == 0
    assert_serves(fleet)


def test_check_passes_but_warns_once_a_spare_has_replaced_a_replica_whose_disk_hangs():
    fleet = filled(Layout(1, 1), 1, cluster_durable_replicas=1)
    primary, replica = shard_of(fleet)
    hang_disk(replica)
    fleet.ask(primary, "SET", FIRST_KEY, "value")
    fleet.run(6000)
    assert len(shard_of(fleet)) == 3
    status, document = run_tool(fleet, "check")
    assert status == 0
    assert any("the disk does not respond" in text for text in document["availability"])
    assert any(f"no progress to {replica.host}:" in text for text in document["availability"])
    assert [each["cause"] for each in document["durable"]] == ["durable-no-spare"]


def test_allowed_data_loss_waits_until_the_member_is_replaced_and_keeps_the_surviving_copy():
    fleet = filled(Layout(2, 1), cluster_durable_replicas=1, cluster_allow_data_loss=True)
    primary, replica = shard_of(fleet)
    power_failure(fleet, lost=replica)
    fleet.run(6000)
    assert replica.id in primary.view.nodes
    fleet.wipe(replica)
    assert_serves(fleet.settle())


@pytest.mark.parametrize("lost", [0, 1], ids=["primary", "replica"])
def test_the_command_unblocks_a_durable_shard_without_a_layout(lost):
    cluster, *shard = start(2, (1, 1), cluster_durable_replicas=1)
    power_failure(cluster, lost=shard[lost])
    cluster.run(6000)
    assert run_remedy(cluster, shard[2]) == 0
    assert_serves(cluster, KEY, "before")


@pytest.mark.parametrize("survivor", [0, 1], ids=["primary", "replica"])
def test_the_command_restores_the_quorum_of_voting_replicas(survivor):
    cluster, *shard = start(2, (), cluster_replicas_vote=True)
    node = shard.pop(survivor)
    for other in shard:
        other.kill()
    cluster.run(4000)
    assert run_remedy(cluster, node) == 0
    assert_serves(cluster, KEY, "before")


def test_a_forced_repair_fails_while_no_replica_can_confirm_and_a_spare_is_asked_for_only_once():
    fleet = filled(Layout(2, 1), cluster_durable_replicas=1)
    primary, replica = shard_of(fleet)
    fleet.ask(primary, "CONFIG", "SET", "cluster-layout-paused", "yes")
    replica.kill()
    fleet.run(3000)
    assert run_tool(fleet, "fix", *FORCE)[0] == 1
    document = explain(fleet, primary)
    assert "start a spare" in document["findings"][0]["advice"] and not document["command"]
    fleet.add()
    fleet.run(3000)
    assert "start a spare" not in str(why(fleet, primary))
    assert run_remedy(fleet, primary) == 0
    assert_serves(fleet.settle())


def test_only_a_lasting_pause_fails_the_check():
    cluster, node = start(0, ())
    for pause_ms, status in ((1000, 0), (60_000, 1)):
        cluster.ask(node, "CLIENT", "PAUSE", pause_ms, "WRITE")
        assert run_tool(cluster, "check")[0] == status


def test_the_check_fails_if_an_outage_resumes_right_after_a_good_poll(monkeypatch):
    cluster, node = start(0, ())
    read_states = service.read_states

    async def read_and_pause_again(tool):
        states = await read_states(tool)
        if not service.find_outages(poll_from_view(tool.view, states)):
            await tool.connection(node.id).call("CLIENT", "PAUSE", 60_000, "WRITE")
        return states

    monkeypatch.setattr(service, "read_states", read_and_pause_again)
    cluster.ask(node, "CLIENT", "PAUSE", 1000, "WRITE")
    assert run_tool(cluster, "check")[0] == 1


@pytest.mark.parametrize(("replicas", "status"), [(1, 1), (2, 0)])
def test_the_check_fails_between_the_crashes_of_a_replica_that_writes_need(replicas, status):
    cluster = Cluster(0, (replicas, 1, 1), cluster_durable_replicas=1, cluster_node_timeout=6000)
    replica = cluster.shards[0][1]
    for _ in range(8):
        replica.kill()
        cluster.run(500)
        replica.start()
        cluster.run(700)
    assert run_tool(cluster, "check")[0] == status


def durable_cluster_with_a_spare():
    cluster = Cluster(0, (1, 1, 1), cluster_durable_replicas=1)
    spare = cluster.add_node("10.0.9.9")
    cluster.ask(spare, "CLUSTER", "MEET", *cluster.nodes[0].address)
    cluster.run(3000)
    return cluster, spare


def test_no_slots_move_to_a_durable_primary_until_it_has_a_replica():
    cluster, spare = durable_cluster_with_a_spare()
    reshard = ("reshard", "--to", spare.id, "--ranges", "0", "--yes")
    for command in (reshard, ("rebalance", "--use-empty-primaries")):
        with pytest.raises(CliError, match="durable mode needs 1 replica"):
            run_tool(cluster, *command)
        assert run_tool(cluster, *command, "--dry-run")[0] == 0
    assert cluster.ask(cluster.nodes[0], "SET", FIRST_KEY, "new") == "OK"
    cluster.ask(cluster.shards[1][1], "CLUSTER", "REPLICATE", spare.id)
    cluster.run(1000)
    assert run_tool(cluster, *reshard)[0] == 0
    assert cluster.ask(spare, "GET", FIRST_KEY) == "new"


def test_del_node_moves_no_slots_to_a_durable_primary_without_a_replica():
    cluster = Cluster(0, (1, 1), cluster_durable_replicas=1)
    leaving = cluster.nodes[0]
    cluster.ask(cluster.shards[1][1], "CLUSTER", "REPLICATE", leaving.id)
    cluster.run(1000)
    assert run_tool(cluster, "del-node", leaving.id, "--dry-run")[0] == 0
    with pytest.raises(CliError, match="durable mode needs 1 replica"):
        run_tool(cluster, "del-node", leaving.id, "--yes")


def test_a_forced_fix_gives_no_slots_to_a_durable_primary_without_a_replica():
    cluster, spare = durable_cluster_with_a_spare()
    for node in cluster.shards[0]:
        node.kill()
    cluster.run(5000)
    assert run_tool(cluster, "fix", *FORCE)[0] == 0
    assert not spare.view.myself.slot_count
    assert cluster.ask(cluster.owner_of(0), "SET", FIRST_KEY, "new") == "OK"


def test_check_looks_twice_at_a_primary_that_has_just_restarted():
    cluster = Cluster(0, (0, 0, 0), appendonly=True)
    primary, seed, _ = cluster.nodes
    cluster.run(5000)
    primary.kill()
    primary.start()
    cluster.run_until(lambda: primary.view.state_ok, "the primary serves")
    cluster.scheduler.after(150, primary.kill)
    assert run_tool(cluster, "check", first=seed)[0] == 1
