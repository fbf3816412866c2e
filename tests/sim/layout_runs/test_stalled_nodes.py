"""A node that answers pings but makes no progress is replaced, and one that is only slow is not."""

from itertools import product
from random import Random

import pytest

from shoal.cluster.settings import Layout
from shoal.cluster.slot_owners.handoffs import slots_in_stages
from shoal.cluster.slots import SLOT_COUNT
from shoal.cluster.state.handoff_state import Stage
from shoal.node.server.cluster.migration.job import State
from tests.sim.layout_runs.fleet import Fleet
from tests.sim.layout_runs.scenarios import KEY, replica_of, spares
from tests.sim.layout_runs.writers import Writers
from tests.sim.nodes import gray_faults
from tests.sim.nodes.node import BUS_PORT, PORT

TIMEOUT_MS = 3000
BAN_SECONDS = 10
"""For a node that is forgotten during a fault of three node timeouts. It is still banned when that ends."""


def start(layout="1 1", spare_count=1, *, durable=1, **directives):
    layout = Layout(*map(int, layout.split()))
    fleet = Fleet(
        0,
        layout.nodes + spare_count,
        layout,
        appendonly=True,
        cluster_node_timeout=TIMEOUT_MS,
        cluster_durable_replicas=durable,
        **directives,
    ).settle()
    primary = fleet.owner_of(0)
    return fleet, primary, replica_of(fleet, primary)


def accepts_writes(fleet):
    clients = [fleet.connect(node) for node in fleet.alive]
    for client in clients:
        client.send(("DEL", f"{KEY}absent"))
    fleet.run(200)
    for client in clients:
        client.socket.close()
    return any(client.replies == [0] for client in clients)


def close_client_port(fleet, node):
    cut = fleet.network.cut([node.host], [other.host for other in fleet.nodes if other is not node], PORT)
    return lambda: fleet.network.heal(cut)


FAULTS = {
    "link": lambda fleet, node, peer: gray_faults.break_link(node, peer),
    "one-way replication": lambda fleet, node, peer: gray_faults.break_link(node, peer, PORT, one_way=True),
    "bus link": lambda fleet, node, peer: gray_faults.break_link(node, peer, BUS_PORT),
    "client port": lambda fleet, node, peer: close_client_port(fleet, node),
    "full disk": lambda fleet, node, peer: gray_faults.fill_disk(node),
    "crash loop": lambda fleet, node, peer: gray_faults.crash_in_a_loop(node, up_ms=900, down_ms=300),
}


CASES = [*product(FAULTS, ["primary", "replica"], [1, 0])]
CASES.remove(("crash loop", "primary", 0))  # its AOF may have writes that the replica lacks


@pytest.mark.parametrize(("fault", "role", "durable"), CASES)
def test_writes_go_on_within_three_node_timeouts(fault, role, durable):
    fleet, primary, replica = start("3 1", durable=durable)
    (spare,) = spares(fleet)
    writers = Writers(fleet)
    node, peer = (primary, replica) if role == "primary" else (replica, primary)
    repair = FAULTS[fault](fleet, node, peer)
    fleet.run(3 * TIMEOUT_MS)
    assert all(accepts_writes(fleet) for _ in range(20))
    assert spare.view.myself.shard_id == peer.view.myself.shard_id
    assert len(fleet.steps()) == 1
    repair()
    fleet.settle()
    writers.check(is_durable=bool(durable))


def test_a_primary_with_an_aof_keeps_its_role_in_a_crash_loop_until_it_is_stopped():
    fleet, primary, replica = start("3 1", durable=0)
    writers = Writers(fleet)
    fleet.run(200)
    end_loop = FAULTS["crash loop"](fleet, primary, replica)
    fleet.run(3 * TIMEOUT_MS)
    assert replica.view.myself.is_replica
    end_loop()
    fleet.run_until(lambda: accepts_writes(fleet), "the primary is up")
    primary.kill()
    fleet.run(3 * TIMEOUT_MS)
    assert all(accepts_writes(fleet) for _ in range(20))
    writers.check(is_durable=False)


@pytest.mark.parametrize("fault", ["full disk", "crash loop"])
def test_the_replacement_takes_over_without_the_stalled_replica(fault):
    fleet, primary, replica = start("3 1", 2)
    writers = Writers(fleet)
    repair = FAULTS[fault](fleet, replica, primary)
    fleet.run(3 * TIMEOUT_MS)
    primary.kill()
    fleet.run(3 * TIMEOUT_MS)
    assert accepts_writes(fleet)
    repair()
    fleet.settle()
    writers.check(is_durable=True)


def test_a_replica_with_a_full_disk_confirms_for_its_replacement_if_no_spare_is_left():
    fleet, primary, replica = start("3 1", 1)
    writers = Writers(fleet)
    replica.storage.has_hard_links = True
    repair = gray_faults.fill_disk(replica)
    fleet.run(5 * TIMEOUT_MS)
    primary.kill()
    fleet.run(3 * TIMEOUT_MS)
    assert accepts_writes(fleet)
    repair()
    fleet.settle()
    writers.check(is_durable=True)


@pytest.mark.parametrize("durable", [1, 0])
def test_a_last_copy_on_a_full_disk_is_replicated(durable):
    fleet, primary, replica = start("3 1", 0, durable=durable)
    gray_faults.fill_disk(primary)
    fleet.ask(primary, "SET", KEY, "only in memory")
    replica.kill()
    fleet.ask_all(primary, [("CLUSTER", "SAVECONFIG")] * 3)
    fleet.run(2 * TIMEOUT_MS)
    spare = fleet.add()
    fleet.run_until(lambda: len(spare.server.keyspace), "the spare has a copy")


def test_a_primary_behind_an_mtu_black_hole_hands_over_within_three_node_timeouts():
    """The spare can connect, so it takes a second node timeout to show that the primary is at fault."""
    fleet, primary, _ = start("3 1")
    writers = Writers(fleet)
    repair = gray_faults.drop_large_packets(primary, PORT)
    fleet.connect(primary).send(("SET", KEY, Random(0).randbytes(gray_faults.MTU_BYTES).hex()))
    fleet.run(2 * TIMEOUT_MS)
    assert primary.view.myself.is_primary
    fleet.run(TIMEOUT_MS)
    assert accepts_writes(fleet)
    repair()
    fleet.settle()
    writers.check(is_durable=True)


@pytest.mark.parametrize("durable", [1, 0])
def test_a_primary_that_sends_but_receives_no_bus_packet_is_replaced(durable):
    fleet, primary, replica = start("3 1", durable=durable, cluster_blacklist_ttl=BAN_SECONDS)
    writers = Writers(fleet)
    repair = gray_faults.drop_large_packets(primary, inbound=True)
    fleet.run(3 * TIMEOUT_MS)
    assert replica.view.myself.is_primary
    assert accepts_writes(fleet)
    repair()
    fleet.settle()
    writers.check(is_durable=bool(durable))


def test_a_replica_that_stalled_long_ago_does_not_hasten_a_handover():
    fleet, primary, replica = start("3 1")
    (spare,) = spares(fleet)
    gray_faults.break_link(primary, replica, PORT)
    fleet.run(3 * TIMEOUT_MS)
    repair = gray_faults.break_link(primary, spare, PORT)
    assert not accepts_writes(fleet)
    fleet.run(3 * TIMEOUT_MS // 2)
    repair()
    fleet.run(TIMEOUT_MS)
    assert fleet.ask(primary, "SET", KEY, "value") == "OK"


def test_a_primary_that_no_replica_reaches_does_not_use_up_the_spares():
    fleet, primary, _ = start(spare_count=3, durable=0)
    close_client_port(fleet, primary)
    fleet.ask(primary, "SET", KEY, "value")
    fleet.run(6 * TIMEOUT_MS)
    assert len(spares(fleet)) == 2
    assert "check its client port" in fleet.info(primary)["cluster_layout_obstacle"]


@pytest.mark.parametrize("durable", [1, 0])
@pytest.mark.parametrize("fault", ["link", "one-way replication", "full disk"])
def test_a_stalled_replica_does_not_block_resharding(fault, durable):
    fleet, primary, replica = start("1 1", 3, durable=durable)
    writers = Writers(fleet)
    repair = FAULTS[fault](fleet, replica, primary)
    fleet.run(2 * TIMEOUT_MS)
    fleet.ask(primary, "CONFIG", "SET", "cluster-layout", "2 1")
    fleet.run_until(lambda: fleet.slot_counts() == [8192, 8192], "the slots have moved")
    repair()
    fleet.settle()
    writers.check(is_durable=bool(durable))


def test_a_durable_primary_that_accepts_no_connections_is_replaced():
    fleet, primary, _ = start("3 1", cluster_blacklist_ttl=BAN_SECONDS)
    writers = Writers(fleet)
    paths = {(node.host, primary.host, None) for node in fleet.nodes}
    fleet.network.refuse(paths)
    fleet.run(3 * TIMEOUT_MS)
    assert all(accepts_writes(fleet) for _ in range(5))
    fleet.network.stop_refusing(paths)
    fleet.settle()
    writers.check(is_durable=True)


@pytest.mark.parametrize("layout", ["3 1", "3 2"])
def test_a_durable_primary_that_no_client_reaches_either_is_replaced(layout):
    fleet, primary, _ = start(layout, repl_ping_replica_period=10)
    fleet.ask(primary, "SET", KEY, "value")
    close_client_port(fleet, primary)
    fleet.run(3 * TIMEOUT_MS)
    assert not primary.server.is_primary
    assert accepts_writes(fleet)
    assert fleet.ask(fleet.owner_of(0), "GET", KEY) == "value"


@pytest.mark.parametrize("durable", [1, 0])
def test_a_silent_replica_of_an_idle_primary_is_replaced_while_reads_go_on(durable):
    fleet, primary, replica = start(durable=durable, repl_ping_replica_period=50)
    (spare,) = spares(fleet)
    fleet.ask(primary, "SET", KEY, "value")
    fleet.run(2 * TIMEOUT_MS)
    gray_faults.break_link(primary, replica, PORT)
    fleet.run(TIMEOUT_MS)
    assert fleet.ask(primary, "GET", KEY) == "value"
    fleet.run(TIMEOUT_MS)
    assert spare.view.myself.shard_id == primary.view.myself.shard_id
    fleet.run(3 * TIMEOUT_MS)
    assert fleet.ask(primary, "SET", KEY, "new") == "OK"


def test_a_spare_that_cannot_reach_the_primary_does_not_block_another():
    fleet, primary, replica = start("3 1", 2)
    gray_faults.break_link(primary, min(spares(fleet), key=lambda node: node.id))
    replica.kill()
    fleet.run(3 * TIMEOUT_MS)
    assert accepts_writes(fleet)


@pytest.mark.parametrize("stage", [Stage.LEAVING, Stage.ACCEPTED])
def test_a_target_whose_disk_hangs_in_its_first_handoff_is_replaced(stage):
    def has_reached_stage():
        return any(slots_in_stages(node.view, stage) for node in fleet.nodes)

    fleet, source, _ = start("1 1", 3)
    writers = Writers(fleet)
    fleet.set_layout(Layout(2, 1))
    fleet.run_until(has_reached_stage, "the handoff has begun", every_ms=1)
    (handoff,) = source.view.handoffs.values()
    repair = gray_faults.hang_disk(next(node for node in fleet.nodes if node.id == handoff.peer))
    fleet.run_until(lambda: fleet.slot_counts() == [8192, 8192], "the slots have moved")
    repair()
    fleet.settle()
    writers.check(is_durable=True)


def send_grant(durable, login=()):
    """Start to migrate the slot of KEY, and stop while the source's grant is in transit."""
    fleet, source, replica = start("3 1", durable=durable)
    target = fleet.owner_of(SLOT_COUNT - 1)
    slot = fleet.ask(source, "CLUSTER", "KEYSLOT", KEY)
    fleet.ask(source, "SET", KEY, "value")
    fleet.ask(source, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", target.id, *login)
    (job,) = source.server.slot_migrations.running
    fleet.run_until(lambda: job.state is State.GRANTED, "the grant is sent", every_ms=1)
    assert slots_in_stages(target.view, Stage.ARRIVING)
    return fleet, source, replica, target


@pytest.mark.parametrize("durable", [1, 0])
@pytest.mark.parametrize("port", [None, PORT])
def test_a_source_whose_grant_is_lost_lets_its_replica_end_the_handoff(port, durable):
    fleet, source, replica, target = send_grant(durable)
    repair = gray_faults.break_link(source, target, port)
    fleet.run(3 * TIMEOUT_MS)
    assert fleet.ask(replica, "GETSET", KEY, "new") == "value"
    repair()  # which delivers the grant after all
    fleet.settle()
    assert fleet.ask(replica, "GET", KEY) == "new"
    assert not fleet.steps()


def test_a_successor_that_cannot_reach_the_target_either_stays():
    fleet, source, replica, target = send_grant(durable=0)
    fleet.network.cut([source.host, replica.host], [target.host], PORT)
    fleet.run(3 * TIMEOUT_MS)
    epoch = replica.view.current_epoch
    fleet.run(5 * TIMEOUT_MS)
    assert replica.server.is_primary
    assert replica.view.current_epoch == epoch


def test_a_source_stays_if_its_replica_lacks_the_credentials_of_the_migration():
    fleet, source, _, target = send_grant(durable=0, login=("AUTH", "default", "password"))
    repair = gray_faults.break_link(source, target, PORT)
    fleet.run(3 * TIMEOUT_MS)
    assert source.server.is_primary
    repair()
    fleet.settle()
    assert fleet.ask(fleet.owner_of(0), "GET", KEY) == "value"


def test_a_source_stays_if_the_target_has_failed():
    fleet, source, _, target = send_grant(durable=0)
    replica_of(fleet, target).kill(loses_power=True)
    target.kill(loses_power=True)
    fleet.run(4 * TIMEOUT_MS)
    assert source.server.is_primary


def test_a_long_sync_is_progress():
    fleet, primary, replica = start(spare_count=2)
    fleet.ask_all(primary, [("SET", f"{KEY}{number}", "value") for number in range(100)])
    fleet.ask(primary, "CONFIG", "SET", "rdb-key-save-delay", 150_000)
    replica.kill()
    fleet.run(4 * TIMEOUT_MS)
    assert not accepts_writes(fleet)
    fleet.settle()
    assert len([step for step in fleet.steps() if "becomes a replica" in step]) == 1


def test_short_pauses_and_a_pause_of_the_whole_machine_replace_nobody():
    fleet, primary, replica = start()
    Writers(fleet)
    pauses = [([replica], TIMEOUT_MS // 2), ([primary], TIMEOUT_MS // 2)] * 3 + [
        (fleet.nodes, 5 * TIMEOUT_MS)
    ]
    for nodes, pause_ms in pauses:
        for node in nodes:
            node.pause()
        fleet.run(pause_ms)
        for node in nodes:
            node.resume()
        fleet.run(150)
    fleet.run(2 * TIMEOUT_MS)
    assert not fleet.steps()


def test_an_acknowledgment_between_two_late_ticks_is_progress():
    fleet, primary, replica = start(repl_ping_replica_period=50, repl_timeout=60)
    for _ in range(12):
        primary.pause()
        replica.pause()
        fleet.run(1200)
        primary.resume()  # its tick comes before the acknowledgment
        fleet.run(5)
        replica.resume()
        fleet.run(15)
    assert not [line for line in fleet.log if "has stalled" in line]


def test_a_stall_is_still_reported_when_the_stalled_link_closes():
    fleet, primary, replica = start(spare_count=0)
    gray_faults.break_link(primary, replica, PORT)
    fleet.connect(primary).send(("SET", KEY, "value"))
    fleet.run(2000)
    assert fleet.ask(primary, "CLIENT", "KILL", "TYPE", "replica") == 1
    fleet.run(200)
    assert "durable_status:unconfirmed" in fleet.ask(primary, "INFO", "replication")


def test_retries_do_not_run_while_confirmations_stall():
    fleet, primary, replica = start(spare_count=0)
    repair = gray_faults.break_link(primary, replica, PORT)
    for _ in range(5):
        client = fleet.connect(primary)
        client.send(("INCR", KEY))
        fleet.run(1300)
        client.socket.close()
    assert "durable_status:unconfirmed" in fleet.ask(primary, "INFO", "replication")
    patient = fleet.connect(primary)
    patient.send(("INCR", KEY))
    fleet.run(100)
    repair()
    fleet.run(500)
    assert patient.replies == [2]


@pytest.mark.parametrize("durable", [1, 0])
@pytest.mark.parametrize("is_importing", [True, False])
def test_a_new_shard_forms_again_if_the_disk_of_its_primary_fills(durable, is_importing):
    fleet, source, _ = start("1 1", spare_count=3, durable=durable)
    new_nodes = spares(fleet)
    writers = Writers(fleet)

    def new_primaries():
        if is_importing:
            return [node for node in new_nodes if node.view.handoffs and node.view.myself.is_primary]
        return [node for node in new_nodes if node.view.myself.replicas]

    fleet.set_layout(Layout(2, 1))
    fleet.run_until(new_primaries, "a shard forms", every_ms=1)
    repair = FAULTS["full disk"](fleet, new_primaries()[0], source)
    fleet.run_until(lambda: fleet.slot_counts() == [SLOT_COUNT // 2] * 2, "the other nodes get the slots")
    repair()
    fleet.settle()
    writers.check(is_durable=bool(durable))


def test_the_layout_leaves_a_slot_to_an_operators_stalled_migration():
    fleet, source, _ = start("2 1", spare_count=2, durable=0)
    target = fleet.owner_of(SLOT_COUNT - 1)
    repair = gray_faults.break_link(source, target, PORT)
    fleet.set_layout(Layout(3, 1))
    fleet.ask(source, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, SLOT_COUNT // 2 - 2, "NODE", target.id)
    fleet.run_until(
        lambda: "already migrating" in fleet.info(source)["cluster_layout_obstacle"], "the layout yields"
    )
    repair()
    fleet.settle()
