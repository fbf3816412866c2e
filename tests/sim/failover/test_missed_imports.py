"""A replica that lacks the keys of an imported slot is not elected, however it has heard of that slot."""

import pytest

from shoal.cluster.settings import Layout
from shoal.cluster.slots import SLOT_COUNT
from tests.sim.layout_runs.fleet import Fleet
from tests.sim.layout_runs.scenarios import KEY, replica_of, spares
from tests.sim.nodes import gray_faults
from tests.sim.nodes.cluster import Cluster, tag_of
from tests.sim.nodes.node import BUS_PORT, PORT

TIMEOUT_MS = 3000
SLOT = SLOT_COUNT - 1


class Shard:
    """A shard that imports a slot with an old key, while its replica is far behind."""

    def __init__(self, *, has_layout=True, has_keys=True, appendonly=True, **directives):
        directives |= {"appendonly": appendonly, "cluster_node_timeout": TIMEOUT_MS}
        if has_layout:
            self.cluster = Fleet(0, 7, Layout(3, 1), **directives).settle()
        else:
            self.cluster = Cluster(0, (1, 0, 0), **directives)
        self.primary = self.cluster.owner_of(0)
        self.replica = replica_of(self.cluster, self.primary)
        self.others = [self.primary, *spares(self.cluster)]
        self.cluster.ask(self.cluster.owner_of(SLOT), "SET", tag_of(SLOT), "old")
        if has_keys:
            self.cluster.ask(self.primary, "SET", KEY, "first")
        self.cluster.run(100)
        self.cluster.network.send_buffer_bytes = 20_000  # catching up takes many round trips

    def break_link(self):
        return gray_faults.break_link(self.primary, self.replica, PORT)

    def import_slot(self):
        cluster = self.cluster
        source = cluster.owner_of(SLOT)
        cluster.connect(self.primary).send(*[("SET", KEY, "x" * 10_000)] * 50)
        cluster.run(2 * TIMEOUT_MS)
        cluster.ask(source, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", self.primary.id)
        cluster.run_until(lambda: not len(source.server.keyspace), "the source has deleted the key")

    def wait_until_replica_hears(self):
        self.cluster.run_until(
            lambda: self.replica.view.slot_owner[SLOT].id == self.primary.id, "the replica hears of the slot"
        )

    def stop_replica(self):
        self.cluster.connect(self.replica).send(("SHUTDOWN", "SAVE"))
        self.cluster.run_until(lambda: self.replica not in self.cluster.alive, "the replica exits")

    def catch_up_in_part(self):
        progress = self.replica.server.replication.progress
        stalled_at = progress().offset
        self.cluster.run_until(lambda: progress().offset > stalled_at + 1000, "input arrives", every_ms=1)
        self.break_link()
        assert len(self.replica.server.keyspace) < len(self.primary.server.keyspace)

    def value_after_outage_of_the_others(self, *, loses_power=True):
        cluster = self.cluster
        for node in self.others:
            node.kill(loses_power=loses_power)
        cluster.run(4 * TIMEOUT_MS)
        cluster.network.heal()
        for node in self.others:
            node.start()
        cluster.run_until(cluster.is_settled, "the cluster settles")
        return cluster.ask(cluster.owner_of(SLOT), "GET", tag_of(SLOT))


@pytest.mark.parametrize("durable", [1, 0])
def test_a_stalled_replica_is_not_elected(durable):
    shard = Shard(cluster_durable_replicas=durable)
    shard.break_link()
    shard.import_slot()
    assert shard.value_after_outage_of_the_others() == "old"


def test_a_replica_that_is_catching_up_is_not_elected():
    shard = Shard()
    repair = shard.break_link()
    shard.import_slot()
    repair()
    shard.catch_up_in_part()
    assert shard.value_after_outage_of_the_others() == "old"


def restarted_behind_an_import():
    """Return a shard whose replica has just started from a snapshot, so that it can resync partially."""
    shard = Shard(has_layout=False, appendonly=False)
    shard.stop_replica()
    shard.import_slot()
    shard.cluster.ask(shard.primary, "SAVE")
    shard.replica.start()
    return shard


def test_a_replica_that_restarts_after_it_has_heard_of_the_slot_is_not_elected():
    shard = restarted_behind_an_import()
    repair = shard.break_link()
    shard.wait_until_replica_hears()
    repair()
    shard.catch_up_in_part()
    shard.stop_replica()
    shard.cluster.network.heal()
    shard.replica.start()
    shard.catch_up_in_part()
    assert shard.value_after_outage_of_the_others() == "old"


def test_a_replica_that_hears_of_the_slot_only_while_it_catches_up_is_not_elected():
    shard = restarted_behind_an_import()
    network = shard.cluster.network
    cut = network.cut([shard.replica.host], [node.host for node in shard.cluster.nodes], BUS_PORT)
    shard.catch_up_in_part()
    network.heal(cut)
    shard.wait_until_replica_hears()
    assert shard.value_after_outage_of_the_others() == "old"


def test_a_replica_that_has_caught_up_is_elected():
    shard = restarted_behind_an_import()
    cluster = shard.cluster
    cluster.run_until(lambda: len(shard.replica.server.keyspace) == 2, "the replica has the key")
    cluster.run(200)
    shard.primary.kill()
    cluster.run(4 * TIMEOUT_MS)
    assert cluster.ask(shard.replica, "GET", tag_of(SLOT)) == "old"


def test_a_replica_that_catches_up_just_before_its_link_closes_is_elected():
    shard = restarted_behind_an_import()
    cluster = shard.cluster
    shard.wait_until_replica_hears()
    gray_faults.break_link(shard.primary, shard.replica, BUS_PORT)
    offset = shard.primary.server.replication.progress().offset
    progress = shard.replica.server.replication.progress
    cluster.run_until(lambda: progress().offset >= offset, "the replica catches up", every_ms=1)
    shard.primary.kill()
    cluster.run(4 * TIMEOUT_MS)
    assert cluster.ask(shard.replica, "GET", tag_of(SLOT)) == "old"


def test_a_stalled_replica_is_not_elected_after_its_primary_has_restarted_with_a_small_offset():
    shard = Shard()
    shard.break_link()
    shard.import_slot()
    for node in shard.others:
        node.kill(loses_power=True)
    shard.primary.start()
    shard.others = [shard.primary]
    shard.cluster.run(TIMEOUT_MS // 2)
    assert shard.value_after_outage_of_the_others() == "old"


def test_a_replica_that_has_seen_the_slot_without_an_owner_is_not_elected():
    shard = restarted_behind_an_import()
    cluster = shard.cluster
    shard.break_link()
    cut = cluster.network.cut([shard.replica.host], [node.host for node in cluster.nodes], BUS_PORT)
    cluster.run(100)
    cluster.ask(shard.replica, "CLUSTER", "DELSLOTS", SLOT)  # as if the drained source were forgotten
    cluster.network.heal(cut)
    cluster.run(TIMEOUT_MS)
    assert shard.value_after_outage_of_the_others() == "old"


def test_a_stalled_replica_that_first_hears_of_the_slot_from_its_restarted_primary_is_not_elected():
    shard = Shard(repl_ping_replica_period=30)
    shard.break_link()
    repair_bus = gray_faults.break_link(shard.primary, shard.replica, BUS_PORT, refuses=True)
    shard.import_slot()
    for node in shard.others:
        node.kill(loses_power=True)
    repair_bus()
    shard.primary.start()
    shard.others = [shard.primary]
    shard.wait_until_replica_hears()
    assert shard.value_after_outage_of_the_others() == "old"


def test_a_stalled_replica_is_not_elected_if_its_restarted_primary_reaches_the_same_offset():
    shard = Shard(has_keys=False, repl_ping_replica_period=30)
    shard.break_link()
    shard.import_slot()
    shard.primary.kill(loses_power=True)
    shard.primary.start()
    shard.cluster.run(TIMEOUT_MS)
    offsets = {node.server.replication.progress().offset for node in (shard.primary, shard.replica)}
    assert len(offsets) == 1
    assert shard.value_after_outage_of_the_others() == "old"


def test_late_input_from_a_crashed_primary_does_not_count_against_its_offset_after_the_restart():
    shard = Shard(repl_ping_replica_period=30)
    cluster = shard.cluster
    repair = shard.break_link()
    shard.import_slot()
    for node in shard.others:
        node.kill()
    shard.primary.start()
    shard.others = [shard.primary]
    cluster.run(TIMEOUT_MS // 2)
    shard.primary.pause()  # its machine still delivers what the former process has sent
    repair()
    cluster.run(200)
    assert shard.value_after_outage_of_the_others(loses_power=False) == "old"


def test_a_sync_that_a_crashed_primary_has_granted_does_not_count_against_its_new_offset():
    shard = Shard()
    cluster = shard.cluster
    repair = gray_faults.break_link(shard.primary, shard.replica, PORT, refuses=True)
    shard.import_slot()
    shard.others.pop().kill()  # the spare
    cluster.run(100)
    repair()
    cluster.run_until(lambda: shard.primary.server.replication.stream.attached, "PSYNC arrives", every_ms=1)
    repair = shard.break_link()
    assert not shard.replica.server.replication.progress().primary_link_up
    shard.primary.kill()
    shard.primary.start()
    cluster.run(TIMEOUT_MS // 2)
    shard.primary.pause()
    repair()
    cluster.run(200)
    assert shard.value_after_outage_of_the_others(loses_power=False) == "old"


def test_a_flapping_bus_link_does_not_restart_a_full_sync_during_a_reshard():
    cluster = Cluster(0, (1, 0, 0), cluster_node_timeout=TIMEOUT_MS, repl_backlog_size=16384)
    primary, replica, _, source = cluster.nodes
    repair = gray_faults.break_link(primary, replica, PORT, refuses=True)
    cluster.ask_all(primary, [("SET", f"{tag_of(0)}{n}", cluster.rng.randbytes(5000)) for n in range(400)])
    cluster.ask(primary, "CONFIG", "SET", "rdb-key-save-delay", 10_000, "repl-diskless-sync-delay", 0)
    repair()
    for slot in range(SLOT - 8, SLOT):
        cluster.ask(primary, "CLUSTER", "SETSLOT", slot, "IMPORTING", source.id)
        cluster.ask(primary, "CLUSTER", "SETSLOT", slot, "NODE", primary.id)
        repair = gray_faults.break_link(primary, replica, BUS_PORT, refuses=True)
        cluster.run(50)
        repair()
        cluster.run(950)
    assert len(replica.server.keyspace) == len(primary.server.keyspace)
    cluster.run_until(lambda: not replica.view.myself.data_age.is_outdated, "the replica may take over again")


@pytest.mark.parametrize("imports_meanwhile", [False, True])
def test_a_restarted_replica_can_take_over_after_its_sync_without_a_further_ping(imports_meanwhile):
    cluster = Cluster(0, (1, 0, 0), cluster_node_timeout=TIMEOUT_MS)
    primary, replica, _, source = cluster.nodes
    cluster.ask_all(primary, [("SET", KEY, "kept"), ("CONFIG", "SET", "repl-diskless-sync-delay", 2)])
    replica.kill()
    repair = gray_faults.break_link(primary, replica, BUS_PORT, refuses=True)
    replica.start()
    cluster.run(200)
    if imports_meanwhile:
        cluster.ask(primary, "CLUSTER", "SETSLOT", SLOT, "IMPORTING", source.id)
        cluster.ask(primary, "CLUSTER", "SETSLOT", SLOT, "NODE", primary.id)
    opened_ms = replica.server.replication.primary_link.opened_ms
    repair()  # so the bus links are newer than the replication link
    cluster.run(1000)
    gray_faults.break_link(primary, replica, BUS_PORT)
    cluster.run_until(lambda: len(replica.server.keyspace), "the sync ends")
    cluster.run(500)
    has_reconnected = replica.server.replication.primary_link.opened_ms != opened_ms
    assert has_reconnected == imports_meanwhile
    primary.kill()
    cluster.run_until(lambda: replica.server.is_primary, "the replica takes over")


@pytest.mark.parametrize("has_imported", [False, True])
def test_a_replica_shares_no_snapshot_that_began_before_an_import(has_imported):
    cluster = Cluster(0, (2, 0, 0), cluster_node_timeout=TIMEOUT_MS, repl_diskless_sync=False)
    primary, early, late, _, source = cluster.nodes
    early.kill()
    late.kill()
    cluster.ask_all(primary, [("SET", f"{KEY}{number}", "x" * 100) for number in range(100)])
    cluster.ask(primary, "CONFIG", "SET", "rdb-key-save-delay", 50_000)
    for replica in (early, late):
        replica.storage.erase(keep=[replica.nodes_conf.NAME])
    early.start()
    cluster.run(300)
    if has_imported:
        cluster.ask(primary, "CLUSTER", "SETSLOT", SLOT, "IMPORTING", source.id)
        cluster.ask(primary, "CLUSTER", "SETSLOT", SLOT, "NODE", primary.id)
    snapshots = primary.server.statistics.snapshots_begun
    late.start()
    cluster.run_until(lambda: len(late.server.keyspace) == 100, "the late replica has synced")
    assert primary.server.statistics.snapshots_begun == snapshots + has_imported


@pytest.mark.parametrize("node_timeout_ms", [TIMEOUT_MS, 15_000])
def test_a_forced_failover_takes_over_a_missed_import_without_its_keys(node_timeout_ms):
    shard = Shard(has_layout=False, appendonly=False)
    cluster = shard.cluster
    shard.stop_replica()
    shard.import_slot()
    cluster.run(TIMEOUT_MS)
    shard.primary.kill()
    shard.replica.start()
    cluster.run(4 * TIMEOUT_MS)
    assert not shard.replica.server.is_primary
    for node in cluster.alive:
        cluster.ask(node, "CONFIG", "SET", "cluster-node-timeout", node_timeout_ms)
    cluster.ask(shard.replica, "CLUSTER", "FAILOVER", "FORCE")
    cluster.run_until(cluster.is_settled, "the replica serves all of its shard's slots")
    assert cluster.ask_all(shard.replica, [("GET", KEY), ("GET", tag_of(SLOT))]) == ["first", None]
