"""A node that was away while its slots moved keeps its keys only if they may be the only copies."""

from __future__ import annotations

from copy import copy

import pytest

from shoal.cluster.slot_owners import drain_gossip
from shoal.cluster.state import drain_records
from tests.sim.durable.durable_shard import cut_replication
from tests.sim.failover.restarts import fill, kept_key_counts, lose_data_files, restart_empty_and_serve, stop
from tests.sim.migration.move import Move
from tests.sim.nodes.cluster import Cluster, tag_of
from tests.sim.nodes.node import Node
from tests.sim.nodes.tool import run_tool

KEYS = [f"{tag_of(slot)}key" for slot in (0, 1)]


class Drain(Cluster):
    """The first shard has a replica and two slots, with a key in each. One of its nodes is stopped."""

    def __init__(self, *, absent: int = 0, **directives: object) -> None:
        super().__init__(1, (1, 0, 0), (2, 8000, 8382), appendonly=True, **directives)
        self.away, self.source = self.shards[0][absent], self.shards[0][1 - absent]
        self.target, self.third = self.shards[1][0], self.shards[2][0]
        self.ask_all(self.shards[0][0], [*(("SET", key, "old") for key in KEYS), ("WAIT", 1, 0)])
        self.stop(self.away)
        self.run_until(self.is_settled, "the other node leads")

    def stop(self, node: Node) -> None:
        node.terminate()
        self.run_until(lambda: not node.is_alive, f"{node} stops")

    def move_and_delete(self, slots: int, *, by_key: bool = False) -> None:
        if by_key:
            for slot, key in enumerate(KEYS[:slots]):
                setslot = "CLUSTER", "SETSLOT", slot
                self.ask(self.target, *setslot, "IMPORTING", self.source.id)
                self.ask(self.source, *setslot, "MIGRATING", self.target.id)
                self.ask(self.source, "MIGRATE", *self.target.address, key, 0, 1000)
                self.ask_all(self.target, [(*setslot, "NODE", self.target.id)])
        else:
            request = "SLOTSRANGE", 0, slots - 1, "NODE", self.target.id
            self.ask(self.source, "CLUSTER", "MIGRATESLOTS", *request)
        self.run_until(lambda: self.source.view.myself.slot_count == 2 - slots, "the slots move")
        self.run_until(self.is_settled, "all nodes agree")
        assert self.ask_all(self.target, [("DEL", key) for key in KEYS[:slots]]) == [1] * slots

    def bring_back(self) -> None:
        self.away.start()
        self.run(3000)


@pytest.mark.parametrize("by_key", [False, True], ids=["atomic", "key by key"])
@pytest.mark.parametrize("absent", [0, 1], ids=["primary", "replica"])
def test_a_node_deletes_its_keys_even_if_the_drained_node_is_gone(absent, by_key):
    drain = Drain(absent=absent)
    drain.move_and_delete(2, by_key=by_key)
    drain.stop(drain.source)
    drain.forget(drain.source)
    for node in (drain.target, drain.third):
        drain.stop(node)
        node.start()
    drain.bring_back()
    assert drain.away.view.myself.primary.id == drain.target.id
    assert not len(drain.away.server.keyspace)
    assert not drain.away.server.replication.last_copy.files
    assert drain.away.server.replication.lost_writes.last_report is None


def test_the_record_is_dropped_when_the_shard_has_slots_again():
    drain = Drain(cluster_allow_replica_migration=False)
    drain.move_and_delete(2)
    drain.bring_back()
    assert all(node.view.drains for node in drain.alive)
    drain.ask(drain.target, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 1, "NODE", drain.source.id)
    drain.run_until(lambda: not any(node.view.drains for node in drain.alive), "the record is dropped")


def add_slot_by_hand(cluster: Cluster, primary: Node) -> None:
    """Give it slot 16000 without a new epoch."""
    for node in cluster.alive:
        cluster.ask(node, "CLUSTER", "DELSLOTS", 16000)
    cluster.ask(primary, "CLUSTER", "ADDSLOTS", 16000)
    cluster.run(3000)


def test_keys_that_a_drained_shard_got_later_are_kept_if_their_slot_is_taken_by_force():
    """The record of the drain applies to them too, because the shard's epoch is the same."""
    drain = Drain(cluster_allow_replica_migration=False)
    primary, replica, target = drain.source, drain.away, drain.target
    drain.bring_back()
    drain.move_and_delete(2)
    fill(drain, target, 2, 50)  # so that a full sync would not look like a loss
    add_slot_by_hand(drain, primary)
    assert drain.ask_all(primary, [("SET", tag_of(16000), "only copy"), ("WAIT", 1, 0)]) == ["OK", 1]
    drain.run(2000)
    replica.kill()
    primary.kill()
    drain.ask(target, "CLUSTER", "BUMPEPOCH")
    drain.ask(target, "CLUSTER", "SETSLOT", 16000, "NODE", target.id)
    replica.start()
    drain.ask(replica, "CONFIG", "SET", "cluster-allow-replica-migration", "yes")
    drain.run(8000)
    assert_kept_and_reported(drain, replica, 1)


def test_the_replica_of_a_drained_primary_keeps_its_open_import_when_the_shard_gets_a_slot():
    drain = Drain(cluster_allow_replica_migration=False)
    drain.bring_back()
    drain.move_and_delete(2)
    drain.ask(drain.source, "CLUSTER", "SETSLOT", 100, "IMPORTING", drain.target.id)
    add_slot_by_hand(drain, drain.source)
    assert list(drain.away.view.importing) == [100]


def test_a_drained_primary_takes_no_slot_from_an_owner_that_it_does_not_know_of():
    drain = Drain(cluster_allow_replica_migration=False)
    drain.move_and_delete(2)
    drain.ask_all(drain.source, [("CLUSTER", "DELSLOTS", 0), ("CLUSTER", "ADDSLOTS", 0)])
    drain.run(3000)
    assert drain.owner_of(0) is drain.target


def test_a_replica_is_not_elected_for_a_migration_that_has_ended_before_the_drain():
    """It would then be a primary with the other slot's outdated key, which a repair brings back."""
    cluster = Move(
        (1, 0, 0), slot_counts=(11, 8000, 8373), appendonly=True, cluster_allow_replica_migration=False
    )
    (source, replica), _, (third,) = cluster.shards
    cluster.ask(source, "SET", tag_of(10), "old")
    cluster.hold_in_handoff()
    assert replica.view.handoffs
    replica.kill()
    cluster.network.heal()
    cluster.run_until(cluster.is_settled, "the migration ends")
    cluster.ask(source, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 10, 10, "NODE", third.id)
    cluster.run_until(lambda: not source.view.myself.slot_count and cluster.is_settled(), "it is drained")
    assert cluster.ask(third, "DEL", tag_of(10)) == 1
    source.kill()
    replica.start()
    cluster.run(15_000)
    assert replica.view.myself.is_replica
    assert not replica.view.handoffs


def test_a_node_that_was_forgotten_before_the_drain_deletes_its_keys():
    drain = Drain(cluster_blacklist_ttl=1)
    drain.forget(drain.away)
    drain.move_and_delete(2)
    drain.stop(drain.source)
    drain.forget(drain.source)
    drain.bring_back()
    drain.ask(drain.third, "CLUSTER", "MEET", *drain.away.address)
    drain.run(3000)
    assert drain.away.view.myself.primary.id == drain.target.id
    assert not len(drain.away.server.keyspace)
    assert not kept_key_counts(drain.away)


def test_only_the_latest_records_are_kept_if_no_node_needs_them():
    cluster = Cluster(1, (0, 0))
    sender, receiver = cluster.nodes
    records = [drain_records.Drain(f"{epoch:040x}", epoch, "a" * 100) for epoch in range(100, 200)]
    sender.view.drains = drain_records.Drains(records)
    receiver.kill()
    receiver.start()
    cluster.run(3000)
    count = drain_gossip.MAX_RETAINED_BYTES // len(f"{records[0]}+")
    assert sender.view.drains == receiver.view.drains == tuple(records[:count])
    newest = drain_records.Drain("0" * 40, 1, "a" * 100)
    sender.view.drains = drain_records.Drains([newest, *sender.view.drains])
    receiver.kill()
    receiver.start()
    cluster.run(3000)
    assert sender.view.drains == receiver.view.drains == (newest, *records[: count - 1])
    cluster.ask(receiver, "CLUSTER", "RESET")
    assert not receiver.view.drains


def test_the_deleted_keys_do_not_return_from_the_files_of_a_node_that_stays_a_primary():
    drain = Drain(cluster_allow_replica_migration=False)
    drain.move_and_delete(2)
    drain.bring_back()
    drain.away.kill()
    drain.bring_back()
    assert not len(drain.away.server.keyspace)
    assert not drain.away.view.importing


def test_after_a_partial_drain_the_old_primary_keeps_no_key_and_no_mark():
    drain = Drain()
    drain.move_and_delete(1)
    cut = drain.network.cut([drain.away.host], [drain.source.host, drain.third.host])
    drain.bring_back()
    drain.network.heal(cut)
    drain.run_until(drain.is_settled, "it follows its successor")
    assert len(drain.away.server.keyspace) == 1
    assert not drain.away.view.importing


def test_keys_whose_slots_were_taken_by_force_are_restored_despite_an_earlier_failover():
    drain = Drain()
    drain.source.kill()
    drain.ask(drain.target, "CLUSTER", "BUMPEPOCH")
    drain.ask_all(drain.target, [("CLUSTER", "SETSLOT", slot, "NODE", drain.target.id) for slot in (0, 1)])
    drain.run(500)
    drain.bring_back()
    drain.forget(drain.source)
    drain.nodes.remove(drain.source)
    assert run_tool(drain, "fix", "--yes", "--force")[0] == 0
    assert [drain.ask(drain.owner_of(slot), "GET", key) for slot, key in enumerate(KEYS)] == ["old", "old"]


def drain_into(cluster: Cluster, source: Node, target: Node) -> None:
    """The target has so many keys that a full sync with it would not look like a loss."""
    fill(cluster, target, 2, 50)
    cluster.ask(source, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 1, "NODE", target.id)
    cluster.run_until(lambda: not source.view.myself.slot_count, "the slots move")
    cluster.run(1000)


def assert_kept_and_reported(cluster: Cluster, node: Node, keys: int) -> None:
    report = f"discards all its keys ({keys})"
    assert not node.server.keyspace.databases[0].count_belonging(0)
    assert kept_key_counts(node) == [keys]
    assert sum(report in line for line in cluster.log) == 1
    assert report in str(run_tool(cluster, "events")[1])
    assert report in str(run_tool(cluster, "why cluster")[1])


def drained_without_data(absent: int, **directives: object) -> Drain:
    drain = Drain(absent=absent, **directives)
    restart_empty_and_serve(drain, drain.source)
    drain_into(drain, drain.source, drain.target)
    return drain


@pytest.mark.parametrize("is_source_up", [True, False], ids=["source runs", "source stopped"])
@pytest.mark.parametrize("absent", [0, 1], ids=["primary", "replica"])
def test_the_last_copy_is_kept_if_the_drained_node_had_lost_its_files(absent, is_source_up):
    drain = drained_without_data(absent)
    if not is_source_up:
        stop(drain, drain.source)
    drain.bring_back()
    assert_kept_and_reported(drain, drain.away, len(KEYS))


@pytest.mark.parametrize("has_room", [True, False], ids=["at once", "when it has room"])
def test_a_replica_keeps_a_copy_if_it_follows_its_empty_primary_after_a_forced_repair(has_room):
    drain = Drain(absent=1, replica_kept_copies=1)
    fill(drain, drain.target, 2, 50)  # so that a full sync would not look like a loss
    drain.source.kill()
    lose_data_files(drain.source)
    drain.ask(drain.target, "CLUSTER", "BUMPEPOCH")
    drain.ask_all(drain.target, [("CLUSTER", "SETSLOT", slot, "NODE", drain.target.id) for slot in (0, 1)])
    drain.source.start()
    drain.run_until(lambda: drain.source.view.myself.is_replica, "it follows the new owner")
    files = drain.away.storage.files
    if not has_room:
        files["dump.rdb.kept-1"] = copy(files["nodes.conf"])
    drain.bring_back()
    if not has_room:
        del drain.away.storage.files["dump.rdb.kept-1"]
        drain.run(30_000)
    assert drain.away.view.myself.primary.id == drain.target.id
    assert kept_key_counts(drain.away) == [len(KEYS)]


def test_a_replica_keeps_a_copy_if_the_shard_that_it_left_is_lost_before_its_full_sync():
    cluster = Cluster(1, (1, 0, 0), (2, 8000, 8382), appendonly=True)
    (primary, replica), (target,), _ = cluster.shards
    fill(cluster, primary, 0, 10)
    fill(cluster, target, 2, 50)  # so that a full sync would not look like a loss
    cluster.run_until(lambda: len(replica.server.keyspace) == 10, "the replica has the keys")
    cluster.ask(target, "CONFIG", "SET", "repl-diskless-sync-delay", 10)
    cluster.ask(replica, "CLUSTER", "REPLICATE", target.id)
    cluster.run(200)
    primary.kill()
    cluster.ask(target, "CLUSTER", "BUMPEPOCH")
    cluster.ask_all(target, [("CLUSTER", "SETSLOT", slot, "NODE", target.id) for slot in (0, 1)])
    cluster.run(20_000)
    assert len(replica.server.keyspace) == 50
    assert kept_key_counts(replica) == [10]


def test_a_drain_does_not_concern_the_keys_that_a_new_replica_has_from_its_earlier_shard():
    """The replica changes from the target to the source of a move, and has a key of the moving slot."""
    cluster = Cluster(1, (0, 1, 0), (1, 8000, 8383), appendonly=True)
    (source,), (target, replica), _ = cluster.shards
    cluster.ask(source, "SET", KEYS[0], "moved")
    cluster.ask(target, "CLUSTER", "SETSLOT", 0, "IMPORTING", source.id)
    cluster.ask(source, "CLUSTER", "SETSLOT", 0, "MIGRATING", target.id)
    cluster.ask(source, "MIGRATE", *target.address, KEYS[0], 0, 1000)
    cluster.run_until(lambda: len(replica.server.keyspace) == 1, "the replica has the key")
    cluster.ask(source, "CONFIG", "SET", "repl-diskless-sync-delay", 60)
    cluster.ask(replica, "CLUSTER", "REPLICATE", source.id)
    stop(cluster, replica)
    cluster.ask(target, "CLUSTER", "SETSLOT", 0, "NODE", target.id)
    cluster.run(3000)
    stop(cluster, source)
    replica.start()
    cluster.run(8000)
    assert replica.view.myself.primary.id == target.id
    assert len(replica.server.keyspace) == 1
    assert not kept_key_counts(replica)
    assert replica.server.replication.lost_writes.last_report is None


def move_without_keys(cluster: Cluster, slot: int, source: Node, target: Node) -> None:
    cluster.ask(target, "CLUSTER", "SETSLOT", slot, "IMPORTING", source.id)
    cluster.ask(source, "CLUSTER", "SETSLOT", slot, "MIGRATING", target.id)
    cluster.ask(target, "CLUSTER", "SETSLOT", slot, "NODE", target.id)
    cluster.run(1000)


def test_a_new_replica_keeps_a_copy_of_its_earlier_keys_if_a_third_shard_has_their_slot():
    cluster = Cluster(1, (1, 0, 0, 0), (2, 1, 8000, 8381), appendonly=True)
    (earlier, replica), (source,), (target,), _ = cluster.shards
    fill(cluster, earlier, 0, 10)
    fill(cluster, target, 3, 50)  # so that a full sync would not look like a loss
    cluster.run(1500)
    cluster.ask(source, "CONFIG", "SET", "repl-diskless-sync-delay", 60)
    cluster.ask(replica, "CLUSTER", "REPLICATE", source.id)
    cluster.run(200)
    restart_empty_and_serve(cluster, earlier)
    move_without_keys(cluster, 0, earlier, source)
    stop(cluster, replica)
    for slot in (0, 2):
        move_without_keys(cluster, slot, source, target)
    stop(cluster, source)
    replica.start()
    cluster.run(8000)
    assert replica.view.myself.primary.id == target.id
    assert kept_key_counts(replica) == [10]


def test_a_replica_saves_no_second_copy_for_its_full_sync_with_an_empty_target():
    drain = drained_without_data(absent=1)
    drain.ask(drain.target, "FLUSHALL")
    drain.bring_back()
    assert_kept_and_reported(drain, drain.away, len(KEYS))


def test_writes_that_only_the_crashed_primary_has_are_kept():
    cluster = Cluster(1, (1, 0, 0), (2, 8000, 8382), appendonly=True)
    old, new, target, _ = cluster.nodes
    fill(cluster, old, 1, 1)
    cut_replication(cluster, old, new)
    fill(cluster, old, 0, 20)
    old.kill(loses_power=False)
    cluster.run_until(lambda: new.server.is_primary and new.view.state_ok, "the replica takes over")
    drain_into(cluster, new, target)
    cluster.network.heal()
    old.start()
    cluster.run(3000)
    assert_kept_and_reported(cluster, old, 21)


@pytest.mark.parametrize("absent", [0, 1], ids=["primary", "replica"])
def test_a_node_keeps_its_keys_until_it_can_save_them(absent):
    drain = drained_without_data(absent, replica_kept_copies=1)
    files = drain.away.storage.files
    files["dump.rdb.kept-1"] = copy(files["nodes.conf"])
    drain.bring_back()
    assert drain.away.server.keyspace.databases[0].count_belonging(0) == 1
    assert sum("It does not delete them" in line for line in drain.log) == 1
    del drain.away.storage.files["dump.rdb.kept-1"]
    drain.run(10_000)
    assert_kept_and_reported(drain, drain.away, len(KEYS))


@pytest.mark.parametrize("absent", [0, 1], ids=["primary", "replica"])
def test_a_planned_drain_causes_no_copy_and_no_warning(absent):
    drain = Drain(absent=absent)
    drain_into(drain, drain.source, drain.target)
    drain.bring_back()
    assert drain.away.view.myself.primary.id == drain.target.id
    assert not kept_key_counts(drain.away)
    assert drain.away.server.replication.lost_writes.last_report is None


def test_a_replica_that_has_just_joined_the_drained_shard_reports_no_loss():
    cluster = Cluster(1, (0, 1, 0), (1, 8000, 8383), appendonly=True)
    (source,), (former, replica), (target,) = cluster.shards
    assert cluster.ask_all(former, [("SET", tag_of(100), 1), ("WAIT", 1, 0)]) == ["OK", 1]
    cluster.ask(source, "CONFIG", "SET", "repl-diskless-sync-delay", 60)
    cluster.ask(replica, "CLUSTER", "REPLICATE", source.id)
    cluster.run(500)
    cluster.network.cut([replica.host], [target.host])  # so that it hears of the move from its primary
    setslot = "CLUSTER", "SETSLOT", 0
    cluster.ask(target, *setslot, "IMPORTING", source.id)
    cluster.ask(source, *setslot, "MIGRATING", target.id)
    cluster.ask(target, *setslot, "NODE", target.id)
    cluster.run_until(lambda: replica.view.myself.primary.id == target.id, "the replica follows the slot")
    assert not kept_key_counts(replica)
    assert replica.server.replication.lost_writes.last_report is None


# --- the drained primary leads another shard by now ----------------------------------------------------


def promote_in_its_new_shard(drain: Drain) -> None:
    drain.run_until(lambda: drain.source.cluster.machine.has_shard_data, "it has the target's keys")
    drain.ask(drain.source, "CLUSTER", "FAILOVER")
    drain.run_until(lambda: drain.source.server.is_primary, "it has replaced the target")
    drain.run(500)


@pytest.mark.parametrize("absent", [0, 1], ids=["primary", "replica"])
def test_following_the_drained_node_to_its_new_shard_is_no_loss(absent):
    drain = Drain(absent=absent)
    drain_into(drain, drain.source, drain.target)
    promote_in_its_new_shard(drain)
    drain.bring_back()
    assert len(drain.away.server.keyspace) == len(drain.source.server.keyspace)
    assert not kept_key_counts(drain.away)
    assert drain.away.server.replication.lost_writes.last_report is None


@pytest.mark.parametrize("absent", [0, 1], ids=["primary", "replica"])
def test_the_last_copy_is_kept_if_the_drained_node_leads_another_shard(absent):
    drain = drained_without_data(absent)
    promote_in_its_new_shard(drain)
    drain.bring_back()
    assert_kept_and_reported(drain, drain.away, len(KEYS))


@pytest.mark.parametrize("keeps_running", [False, True], ids=["stopped", "cut off"])
def test_old_keys_do_not_pass_for_a_copy_of_the_primarys_new_shard(keeps_running):
    drain = Drain(absent=1)
    if keeps_running:
        drain.bring_back()
        drain.network.cut([drain.away.host], [node.host for node in drain.nodes])
        for socket in drain.network.sockets_of(drain.away.host):
            socket.reset()
        drain.run(3000)
    drain_into(drain, drain.source, drain.target)
    promote_in_its_new_shard(drain)
    drain.ask(drain.source, "CONFIG", "SET", "repl-diskless-sync-delay", 60)
    drain.network.heal()
    if not keeps_running:
        drain.away.start()
    drain.run(3000)
    assert drain.away.view.myself.shard_id == drain.source.view.myself.shard_id
    (reply,) = drain.ask_all(drain.away, [("CLUSTER", "FAILOVER", "FORCE")])
    assert isinstance(reply, Exception)
