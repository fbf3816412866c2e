"""Each condition is provoked. The node and `shoal why` report it, and the printed remedy restores service.

A scenario yields its cluster and the node, and gets the printed advice. Then it does what that says.
"""

import re
from unittest.mock import patch

import pytest

from shoal.cli.errors import CliError
from shoal.cluster.settings import Layout
from shoal.cluster.state.context import Context
from shoal.node.server.conditions.condition import Stops
from shoal.node.server.conditions.reporting import active_conditions
from shoal.node.server.conditions.table import CONDITIONS
from shoal.node.server.metrics.readiness import why_not_ready
from tests.sim.conditions.asking import run_remedy, why
from tests.sim.conditions.clusters import filled, replicas
from tests.sim.durable.durable_shard import KEY, cut_replication, send, shut_down
from tests.sim.failover.stalled_candidate import win_with_the_only_vote
from tests.sim.failover.unfit_primary import ENDLESS, break_nodes_conf, fill_disks, logged, run_script, start
from tests.sim.layout_runs import old_volumes
from tests.sim.layout_runs.fleet import Fleet
from tests.sim.layout_runs.scenarios import three_shards, without_successor
from tests.sim.nodes.cluster import Cluster, tag_of
from tests.sim.nodes.gray_faults import crash_in_a_loop, hang_disk
from tests.sim.nodes.node import BUS_PORT, PORT
from tests.sim.nodes.tool import run_tool

SCENARIOS = []


def provokes(*names, shown_as="", advice=""):
    """`shown_as` is the cause in `shoal why`, if a rule says more than the node. `advice` must be printed."""

    def register(scenario):
        SCENARIOS.append(pytest.param(scenario, names, shown_as or names[0], advice, id=scenario.__name__))

    return register


def obey(cluster, node, advice):
    """Send the command that the advice spells out."""
    command = re.search(r"(?:send|send it|one with) ([A-Z]{2}.*?)(?:[.,]| or | to )", advice)[1]
    cluster.ask(node, *command.split())


def lone(**directives):
    return start(0, (), **directives)


@provokes("loading", advice="Wait")
def loading():
    cluster, node = lone()
    node.server.begin_loading()
    yield cluster, node
    node.server.end_loading()


@provokes("shutting-down")
def shutdown_that_waits_for_a_replica():
    cluster, node, replica = start(1, (), shutdown_timeout=60)
    cut_replication(cluster, node, replica)
    send(cluster, node, ("SET", KEY, 1), ("SHUTDOWN",))
    obey(cluster, node, (yield cluster, node))
    cluster.network.heal()


@provokes("busy-script")
def endless_script():
    cluster, node = lone()
    run_script(cluster, node, ("EVAL", ENDLESS, 0))
    obey(cluster, node, (yield cluster, node))


def lose_nodes_conf(node):
    node.kill()
    del node.storage.files[node.nodes_conf.NAME]
    node.start()


@provokes("no-cluster-yet", advice="move its folder aside")
def member_without_nodes_conf():
    fleet = filled(Layout(1, 2))
    lose_nodes_conf(node := replicas(fleet)[0])
    yield fleet, node
    fleet.wipe(node)


@provokes("no-cluster-yet")
def only_node_without_nodes_conf():
    fleet = filled(Layout(1, 0), cluster_shared_state=True)
    lose_nodes_conf(node := fleet.nodes[0])
    obey(fleet, node, (yield fleet, node))
    assert fleet.settle().ask(node, "GET", tag_of(0)) == "value"


@provokes("no-cluster-yet")
def node_that_has_left():
    fleet = filled(Layout(1, 0))
    node = fleet.add()
    fleet.settle().ask(node, "CLUSTER", "LEAVE")
    fleet.run_until(lambda: node.view.stays_out, "it has left")
    obey(fleet, node, (yield fleet, node))


@provokes("forgotten", "catching-up")
def primary_that_has_missed_its_drain():
    fleet = three_shards(cluster_shared_state=True)
    node = without_successor(fleet)
    assert "shoal fix" not in str(why(fleet, node))
    obey(fleet, node, (yield fleet, node))


@provokes("empty-primary")
def empty_primary_whose_replica_may_not_fail_over():
    cluster, node, replica = start(1, appendonly=False, cluster_replica_no_failover=True)
    node.kill()
    node.start()
    yield cluster, node
    assert run_remedy(cluster, replica) == 0


@provokes("cluster-down", shown_as="majority-lost", advice="Bring the missing primaries back")
def lost_majority():
    cluster, node = start(0, (0,))
    cluster.nodes[1].kill()
    yield cluster, node
    cluster.nodes[1].start()


@provokes("unsupported-release", advice="needs a full stop")
def replica_of_an_old_release():
    cluster = Cluster(0, (1, 0, 0))
    node, old = cluster.shards[0]
    old_id, genuine = old.id, Context.header

    def header(context, *arguments, **options):
        sent = genuine(context, *arguments, **options)
        return sent._replace(version_number=0) if sent.sender == old_id else sent

    with patch.object(Context, "header", header):
        cluster.run_until(lambda: node.view.nodes[old_id].fail, "the others take it for failed")
        assert node.view.nodes[old_id].link is None
        yield cluster, node
        old.kill()
    old.start()


@provokes("no-contact", advice="Start the missing nodes")
def first_node_to_start():
    """A primary with slots would report the cluster as down instead."""
    cluster = Cluster(0, (0, 0, 0), (8192, 8192, 0), cluster_node_timeout=30_000)
    *owners, node = cluster.nodes
    for each in cluster.nodes:
        each.kill()
    node.start()
    yield cluster, node
    for owner in owners:
        owner.start()


@provokes("catching-up", advice="Set masteruser and masterauth to a login")
def login_without_permission():
    fleet = Fleet(0, 2, Layout(2, 0), masteruser="repl", masterauth="r")
    for node in fleet.nodes:
        fleet.ask(node, "ACL", "SETUSER", "repl", "on", ">r", "+psync")
        fleet.ask(node, "CONFIG", "SET", "cluster-shared-state", "yes")
    assert "NOPERM" in (yield fleet.form(), node)
    for node in fleet.nodes:
        fleet.ask(node, "CONFIG", "SET", "masteruser", "default")


@provokes("not-sharing", advice="repeat the change")
def login_that_blocks_a_change():
    cluster, node = start(0, (0,), cluster_shared_state=True)
    cluster.ask(node, "ACL", "SETUSER", "repl", "on", ">r", "+psync")
    cluster.ask(node, "CONFIG", "SET", "masteruser", "repl", "masterauth", "r")
    cluster.run(1000)
    cluster.ask_all(node, [("ACL", "SETUSER", "app")])
    yield cluster, node
    cluster.ask(node, "CONFIG", "SET", "masteruser", "default")
    cluster.ask(node, "ACL", "SETUSER", "app")


@provokes("no-primary", advice="Start the missing nodes")
def replica_whose_primary_has_lost_its_address():
    cluster, primary, node = start(1, ())
    primary.kill()
    stranger = cluster.add_node(primary.host)
    cluster.run(2000)
    node.kill()
    node.start()
    yield cluster, node
    stranger.kill()
    primary.start()


@provokes("no-primary", advice="CLUSTER REPLICATE")
def replica_that_was_down_when_its_primary_was_removed():
    cluster = Cluster(1, (1, 0, 0), (3, 8000, 8381), cluster_allow_replica_migration=False)
    (primary, node), (other,), _ = cluster.shards
    node.kill()
    cluster.run(10_000)
    assert run_tool(cluster, "del-node", primary.id, "--yes", first=other)[0] == 0
    node.start()
    cluster.run(2000)
    node.kill()
    node.start()
    yield cluster, node
    primary.kill()
    cluster.ask(node, "CLUSTER", "REPLICATE", other.id)


@provokes("recovering", "no-term", "data-in-doubt", shown_as="durable-waiting", advice="Start or reconnect")
def durable_primary_after_a_power_failure():
    cluster, node, replica = start(1, (), cluster_durable_replicas=1)
    replica.kill()
    node.kill(loses_power=True)
    node.start()
    yield cluster, node
    replica.start()


@provokes("not-in-sync", shown_as="wrong-password", advice="Set masterauth")
def replica_with_a_wrong_password():
    cluster, primary, node = start(1, ())
    cluster.ask(node, "CONFIG", "SET", "masteruser", "nobody", "masterauth", "wrong")
    cluster.ask(primary, "CLIENT", "KILL", "TYPE", "replica")
    yield cluster, node
    cluster.ask(node, "CONFIG", "SET", "masteruser", "default")


@provokes("loading-replica", advice="stop that replica")
def replica_that_loads_for_long():
    fleet, node, replica = old_volumes.start("aof", Layout(1, 1))
    old_volumes.restart_all(fleet, lambda: None, but=replica)
    old_volumes.load_slowly(fleet, replica)
    yield fleet, node
    replica.kill()
    fleet.run_until(lambda: node.view.state_ok, "it serves")
    fleet.restart(replica)


@provokes("cannot-keep-copy", advice="Move the files")
def replica_without_a_name_for_its_copy():
    fleet, node = old_volumes.without_a_free_name()
    yield fleet, node
    del node.storage.files[next(name for name in node.storage.files if "kept" in name)]


@provokes("writing-aof", "failed-rewrite", shown_as="disk-full", advice="Free space")
def replica_without_room_for_its_aof():
    cluster, primary, node = start(1, ())
    node.storage.free_bytes = 0
    primary.kill()
    primary.start()
    yield cluster, node
    node.storage.free_bytes = None


@provokes("rollout", advice="end the layout's pause")
def replacement_during_a_pause():
    fleet = filled(Layout(1, 2))
    fleet.ask(fleet.owner_of(0), "CONFIG", "SET", "cluster-layout-paused", "yes")
    fleet.wipe(node := replicas(fleet)[0])
    yield fleet, node
    fleet.ask(fleet.owner_of(0), "CONFIG", "SET", "cluster-layout-paused", "no")


@provokes("hung-disk", advice="Repair the volume")
def fsync_that_never_returns():
    cluster, node = lone()
    repair = hang_disk(node)
    cluster.ask(node, "SET", KEY, "last")
    yield cluster, node
    repair()


@provokes("failed-aof", shown_as="disk-full", advice="Free space")
def full_disk():
    cluster, node = lone()
    fill_disks(cluster, node)
    yield cluster, node
    node.storage.free_bytes = None


@provokes("failed-snapshot", shown_as="disk-full", advice="Free space")
def no_room_for_a_snapshot():
    cluster, node = lone(appendonly=False, save=((3600, 1),))
    node.storage.free_bytes = 0
    cluster.ask(node, "BGSAVE")
    advice = yield cluster, node
    node.storage.free_bytes = None
    obey(cluster, node, advice)


@provokes("failed-nodes-conf", shown_as="disk-error", advice="permissions")
def broken_nodes_conf():
    cluster, node = lone()
    break_nodes_conf(cluster, node)
    yield cluster, node
    node.nodes_conf.error = None


@provokes("memory-full", advice="Raise maxmemory")
def no_key_may_be_evicted():
    cluster, node = lone(maxmemory_policy="volatile-lru")
    cluster.ask(node, "CONFIG", "SET", "maxmemory", 1)
    yield cluster, node
    cluster.ask(node, "CONFIG", "SET", "maxmemory", "1gb")


@provokes("max-clients", advice="Close a connection")
def too_many_clients():
    cluster, node = lone()
    client = send(cluster, node, ("CONFIG", "SET", "maxclients", 1))
    yield cluster, node
    client.socket.close()
    cluster.run(20)
    cluster.ask(node, "CONFIG", "SET", "maxclients", 100)


@provokes("too-few-replicas")
def min_replicas_to_write():
    cluster, node = lone()
    cluster.ask(node, "CONFIG", "SET", "min-replicas-to-write", 1)
    obey(cluster, node, (yield cluster, node))


@provokes("too-few-replicas", shown_as="durable-no-replicas", advice="start a spare")
def durable_shard_without_its_replica():
    fleet = filled(Layout(1, 1), cluster_durable_replicas=1)
    replicas(fleet)[0].kill()
    yield fleet, fleet.owner_of(0)
    assert "add-node" not in str(why(fleet, fleet.owner_of(0)))
    fleet.add()


@provokes("stalled-writes", "stalled-replica", shown_as="durable-no-replicas", advice="network")
def replication_link_that_stalls():
    cluster, node, replica = start(1, (), cluster_durable_replicas=1)
    cut_replication(cluster, node, replica)
    send(cluster, node, ("SET", KEY, "last"))
    yield cluster, node
    cluster.network.heal()


@provokes("outside-primary")
def single_shard_that_follows_another_server():
    cluster = Cluster(0, (0,), cluster_single_shard=True)
    cluster.ask(node := cluster.nodes[0], "REPLICAOF", "10.0.9.9", PORT)
    obey(cluster, node, (yield cluster, node))


@provokes("paused")
def client_pause():
    cluster, node = lone()
    cluster.ask(node, "CLIENT", "PAUSE", 3_600_000, "WRITE")
    yield cluster, node
    run_remedy(cluster, node)


@provokes("handing-over", advice="Wait")
def manual_failover_to_a_replica_that_lags():
    cluster, node, replica = start(1, (), cluster_manual_failover_timeout=12_000)
    cut_replication(cluster, node, replica)
    cluster.ask(node, "SET", KEY, "last")
    cluster.ask(replica, "CLUSTER", "FAILOVER")
    yield cluster, node
    cluster.run_until(lambda: not node.server.gates.pause.failover_until_ms, "it ends")
    cluster.network.heal()


@provokes("first-write", advice="resume")
def first_write_while_the_voters_are_stalled():
    cluster, node = start(0, cluster_node_timeout=60_000)
    shut_down(cluster, node)
    node.start()
    cluster.run_until(cluster.is_settled, "it serves")
    cluster.network.cut([node.host], [other.host for other in cluster.nodes[1:]], BUS_PORT)
    send(cluster, node, ("SET", KEY, 1))
    yield cluster, node
    cluster.network.heal()


@provokes("handoff", shown_as="stalled-migration", advice="back")
def target_that_dies_in_a_handoff():
    cluster, node = start(0, cluster_require_full_coverage=False)
    target = cluster.nodes[1]
    cluster.ask(node, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 0, "NODE", target.id)
    cluster.run_until(lambda: target.view.myself.slot_bits & 1, "the target takes the slot", every_ms=1)
    target.kill(loses_power=True)
    yield cluster, node
    target.start()


@provokes("no-record-quorum", shown_as="majority-lost", advice="Bring the missing")
def lost_keepers():
    fleet = filled(Layout(3, 0))
    node, *others = fleet.nodes
    for other in others:
        other.kill()
    yield fleet, node
    for other in others:
        fleet.restart(other)


@provokes("crash-loop", advice="Read its log")
def primary_without_a_replica_that_keeps_crashing():
    cluster, node = start(0, cluster_node_timeout=8000)
    repair = crash_in_a_loop(cluster.nodes[1], up_ms=4500, down_ms=300)
    yield cluster, node
    cluster.run_until(lambda: not cluster.nodes[1].is_alive, "it crashes again")
    cluster.run(1000)
    repair()
    assert [each["cause"] for each in run_tool(cluster, "check")[1]["outages"]] == ["crash-loop"]


@provokes("replica-empty", advice="loses all keys of slots 0-")
def primary_that_dies_before_the_first_sync():
    cluster, primary = start(0)
    cluster.ask(primary, "CONFIG", "SET", "repl-diskless-sync-delay", 300)
    node = cluster.add_node("10.0.9.1")
    cluster.ask(node, "CLUSTER", "MEET", *primary.address)
    cluster.run(2000)
    cluster.ask(node, "CLUSTER", "REPLICATE", primary.id)
    cluster.run(1000)
    primary.kill()
    yield cluster, node
    assert run_remedy(cluster, node) == 0


@provokes("replica-too-old", advice="loses any writes")
def replica_that_was_cut_off_for_long():
    cluster, primary, node = start(1, cluster_replica_validity_factor=1, repl_ping_replica_period=1)
    cluster.ask(node, "CONFIG", "SET", "masteruser", "nobody", "masterauth", "wrong")
    cluster.ask(primary, "CLIENT", "KILL", "TYPE", "replica")
    cluster.ask(primary, "SET", KEY, "missed")
    cluster.run(10_000)
    primary.kill()
    yield cluster, node
    assert run_remedy(cluster, node) == 0


@provokes("open-election", advice="may have the newest copy")
def candidate_that_has_won_unheard():
    cluster, primary, _ = win_with_the_only_vote()
    primary.start()
    cluster.run(2 * cluster.nodes[0].server.config.cluster_node_timeout)
    yield cluster, primary
    assert run_remedy(cluster, primary) == 0
    cluster.run_until(lambda: primary.view.state_ok, "it serves")


@provokes("stray-keys", advice="TRIMSLOTS RANGES 1 16000 16383")
def keys_in_slots_of_another_shard():
    cluster, node = start(0, (0,))
    owner = cluster.owner_of(16383)
    for slot in (16000, 16383):
        cluster.ask(node, "CLUSTER", "SETSLOT", slot, "IMPORTING", owner.id)
        cluster.ask_all(node, [("ASKING",), ("SET", tag_of(slot), "stale")])
    assert not any(active_conditions(node.server))
    for slot in (16000, 16383):
        cluster.ask(node, "CLUSTER", "SETSLOT", slot, "STABLE")
    yield cluster, node
    run_remedy(cluster, node)
    assert cluster.ask(node, "KEYS", "*") == [KEY]


def test_each_reason_has_a_scenario():
    assert {name for each in SCENARIOS for name in each.values[1]} == {reason.code for reason in CONDITIONS}


@pytest.mark.parametrize(("scenario", "names", "cause", "advice"), SCENARIOS)
def test_the_printed_cure_works(scenario, names, cause, advice):
    steps = scenario()
    cluster, node = next(steps)
    cluster.run_until(
        lambda: all(logged(cluster, f"{node} Not in full service ({n})") for n in names), "it logs"
    )
    reasons = {reason.code: reason.stops for reason, _ in active_conditions(node.server)}
    assert reasons.keys() >= set(names)
    assert bool(why_not_ready(node.server)) == bool({Stops.KEYS, Stops.ROLLOUT} & set(reasons.values()))
    try:
        printed = why(cluster, node)[cause]["advice"]
    except* CliError as refusals:
        (printed,) = refusals.exceptions[0].details
    assert advice in printed
    with pytest.raises(StopIteration):
        steps.send(printed)
    cluster.run_until(
        lambda: not any(any(active_conditions(each.server)) for each in cluster.alive), "no reason is left"
    )
    for slot in (0, 8000, 16383):
        assert cluster.ask(cluster.owner_of(slot), "SET", tag_of(slot), "after") == "OK"
