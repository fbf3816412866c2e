"""A source that has missed the target's claim learns of it before the slots can move on."""

from copy import copy

import pytest

from shoal.cluster.state.drain_records import Drain, Drains
from tests.sim.conditions.asking import run_remedy
from tests.sim.durable.durable_shard import SNAPSHOTS, shut_down
from tests.sim.failover.restarts import fill, kept_key_counts, restart_empty_and_serve
from tests.sim.migration.absent_source import COUNTER, lose_source_after_grant, move_on
from tests.sim.migration.move import KEY, Move
from tests.sim.nodes.cluster import NODE_TIMEOUT_MS, tag_of
from tests.sim.nodes.tool import run_tool

LAST_SLOTS = (10, 8000, 8374)
"""The source has only the slots that move."""


def delete_key_without_source(replicas=(0, 0, 0), slot_counts=()):
    cluster = Move(replicas, slot_counts=slot_counts, appendonly=True, cluster_require_full_coverage=False)
    lose_source_after_grant(cluster, cluster.source, cluster.target)
    assert cluster.ask(cluster.target, "DEL", KEY) == 1
    return cluster, cluster.source, cluster.target, cluster.shards[2][0]


@pytest.mark.parametrize("slot_counts", [(), LAST_SLOTS], ids=["some slots", "its last slots"])
def test_a_returning_source_keeps_no_key_that_a_repair_could_bring_back(slot_counts):
    cluster, source, target, third = delete_key_without_source(slot_counts=slot_counts)
    move_on(cluster, target, third)
    source.start()
    cluster.run(4 * NODE_TIMEOUT_MS)
    assert not len(source.server.keyspace)
    move_on(cluster, target, third)
    assert cluster.owner_of(0) is third


@pytest.mark.parametrize(
    ("slot_counts", "commands"), [((), 2), (LAST_SLOTS, 1)], ids=["some slots", "its last slots"]
)
def test_the_commands_of_why_end_the_wait_for_a_source_that_is_gone(slot_counts, commands):
    """The first command gives up the slots that it still has, if any. The last one removes it."""
    cluster, _, target, third = delete_key_without_source(slot_counts=slot_counts)
    for _ in range(commands):
        assert run_remedy(cluster, target) == 0
        cluster.run(NODE_TIMEOUT_MS)
    assert run_tool(cluster, "check", first=target)[0] == 0
    move_on(cluster, target, third)
    assert cluster.owner_of(0) is third


@pytest.mark.parametrize("slot_counts", [(), LAST_SLOTS], ids=["some slots", "its last slots"])
@pytest.mark.parametrize("gives_up_slots", [False, True], ids=["forgotten", "removed"])
def test_a_forgotten_source_deletes_just_the_keys_that_it_has_handed_over(gives_up_slots, slot_counts):
    cluster = Move((0, 0, 0), slot_counts=slot_counts, appendonly=True, cluster_require_full_coverage=False)
    source, target, third = (shard[0] for shard in cluster.shards)
    cluster.ask(cluster.owner_of(100), "SET", tag_of(100), "only copy")
    lose_source_after_grant(cluster, source, target)
    assert cluster.ask(target, "DEL", KEY) == 1
    while gives_up_slots and source.id in target.view.nodes:
        assert run_remedy(cluster, target) == 0
        cluster.run(NODE_TIMEOUT_MS)
    cluster.ask_all(target, [("CLUSTER", "FORGET", source.id)])
    cluster.run(NODE_TIMEOUT_MS)
    move_on(cluster, target, third)
    assert cluster.owner_of(0) is third
    cluster.run(60_000)
    source.start()
    cluster.run(NODE_TIMEOUT_MS)
    cluster.ask(target, "CLUSTER", "MEET", *source.address)
    cluster.run(4 * NODE_TIMEOUT_MS)
    assert run_tool(cluster, "fix", "--yes", "--force", first=target)[0] == 0
    assert cluster.ask(cluster.owner_of(0), "GET", KEY) is None
    assert cluster.ask(cluster.owner_of(100), "GET", tag_of(100)) == "only copy"
    assert kept_key_counts(source) == [len((KEY, COUNTER))]


def forget(cluster, node):
    cluster.forget(node)
    cluster.run(NODE_TIMEOUT_MS)


@pytest.mark.parametrize("source_meets", [False, True])
def test_a_forgotten_source_gets_the_receipt_from_an_owner_that_it_never_knew(source_meets):
    cluster, source, target, third = delete_key_without_source()
    forget(cluster, source)
    owner = cluster.add_node("10.0.9.1")
    cluster.ask(target, "CLUSTER", "MEET", *owner.address)
    cluster.run(2 * NODE_TIMEOUT_MS)
    move_on(cluster, target, owner)
    cluster.network.cut([source.host], [target.host, third.host])
    source.start()
    cluster.run(NODE_TIMEOUT_MS)
    inviter, guest = (source, owner) if source_meets else (owner, source)
    cluster.ask(inviter, "CLUSTER", "MEET", *guest.address)
    cluster.run(4 * NODE_TIMEOUT_MS)
    assert source.view.slot_owner[0].id == owner.id
    assert not len(source.server.keyspace)


def test_a_forgotten_source_resumes_only_the_slots_that_its_lost_target_has_not_passed_on():
    cluster = Move((0, 0, 0), appendonly=True, cluster_require_full_coverage=False, cluster_blacklist_ttl=2)
    source, target, third = (shard[0] for shard in cluster.shards)
    cluster.ask(source, "SET", tag_of(7), "only copy")
    lose_source_after_grant(cluster, source, target)
    forget(cluster, source)
    cluster.ask(target, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 4, "NODE", third.id)
    cluster.run(2 * NODE_TIMEOUT_MS)
    target.kill()
    source.start()
    cluster.run(3 * NODE_TIMEOUT_MS)
    forget(cluster, target)
    cluster.ask(third, "CLUSTER", "MEET", *source.address)
    cluster.run(6 * NODE_TIMEOUT_MS)
    assert cluster.ask(source, "GET", tag_of(7)) == "only copy"
    assert len(source.server.keyspace) == 1
    assert not source.view.handoffs


def lose_target_after_its_receipt(fate, slot_counts=(), **directives):
    """Return the cluster, its source and its third node. The stopped source has the only copy of KEY."""
    directives |= {"cluster_require_full_coverage": False, "cluster_blacklist_ttl": 2}
    cluster = Move((0, 0, 0, 0), slot_counts=slot_counts, appendonly=True, **directives)
    source, target, third, _ = (shard[0] for shard in cluster.shards)
    cluster.ask(cluster.owner_of(100), "SET", tag_of(100), "stays")
    lose_source_after_grant(cluster, source, target)
    forget(cluster, source)
    if fate == "passes empty slots on":
        restart_empty_and_serve(cluster, target)
        move_on(cluster, target, third)
    else:
        target.kill()
    if fate == "loses its slots by force":
        cluster.ask(third, "CLUSTER", "BUMPEPOCH")
        cluster.ask_all(third, [("CLUSTER", "SETSLOT", slot, "NODE", third.id) for slot in range(10)])
    cluster.run(3 * NODE_TIMEOUT_MS)
    return cluster, source, third


def bring_in(cluster, source, member):
    source.start()
    cluster.run(NODE_TIMEOUT_MS)
    cluster.ask(member, "CLUSTER", "MEET", *source.address)
    cluster.run(4 * NODE_TIMEOUT_MS)


@pytest.mark.parametrize("slot_counts", [(), (10, 8000, 8000, 374)], ids=["some slots", "its last slots"])
@pytest.mark.parametrize("fate", ["passes empty slots on", "loses its slots by force", "stays down"])
def test_a_receipt_does_not_delete_the_only_copy(fate, slot_counts):
    cluster, source, third = lose_target_after_its_receipt(fate, slot_counts)
    bring_in(cluster, source, third)
    assert not source.server.keyspace.databases[0].count_belonging(0)
    assert kept_key_counts(source) == [len((KEY, COUNTER))]
    assert "dump.rdb.kept-1" in str(run_tool(cluster, "why cluster", first=third)[1])


def test_a_serving_source_saves_its_keys_instead_of_following_the_owner_of_its_last_slots():
    """No other node has slots in its view, so it has a majority before it hears the claim."""
    directives = {"cluster_require_full_coverage": False, "cluster_blacklist_ttl": 2}
    cluster = Move(slot_counts=LAST_SLOTS, appendonly=True, **directives)
    source, target, third = cluster.nodes
    for node in cluster.nodes:
        cluster.ask(node, "CLUSTER", "DELSLOTSRANGE", 10, 16383)
    cluster.run(NODE_TIMEOUT_MS)
    lose_source_after_grant(cluster, source, target)
    forget(cluster, source)
    fill(cluster, target, 0, 50)  # so that a full sync would not look like a loss
    cluster.network.cut([source.host], [target.host, third.host])
    source.start()
    cluster.run(8000)
    assert source.view.state_ok
    cluster.network.heal()
    cluster.ask(target, "CLUSTER", "MEET", *source.address)
    cluster.run(4 * NODE_TIMEOUT_MS)
    assert kept_key_counts(source) == [len((KEY, COUNTER))]
    assert source.view.myself.shard_id in source.view.drains.shard_ids


def test_a_source_with_a_receipt_keeps_its_keys_until_it_can_save_them():
    cluster, source, third = lose_target_after_its_receipt("passes empty slots on", replica_kept_copies=1)
    files = source.storage.files
    files["dump.rdb.kept-1"] = copy(files["nodes.conf"])
    bring_in(cluster, source, third)
    assert source.server.keyspace.databases[0].count_belonging(0) == len((KEY, COUNTER))
    assert cluster.ask(source, "GET", tag_of(100)) == "stays"
    assert sum("It does not delete them" in line for line in cluster.log) == 1
    assert "cannot-keep-copy" in str(run_tool(cluster, "why cluster", first=third)[1])
    assert "cannot save its keys aside" in cluster.status(source)["message"]
    del source.storage.files["dump.rdb.kept-1"]
    cluster.run(10_000)
    assert kept_key_counts(source) == [len((KEY, COUNTER))]
    assert not source.view.handoffs
    assert "cannot-keep-copy" not in str(run_tool(cluster, "why cluster", first=third)[1])


def test_newer_records_do_not_evict_the_receipt_of_a_source_that_has_yet_to_save_its_keys():
    cluster, source, third = lose_target_after_its_receipt("passes empty slots on", replica_kept_copies=1)
    files = source.storage.files
    files["dump.rdb.kept-1"] = copy(files["nodes.conf"])
    bring_in(cluster, source, third)
    newer = (Drain(f"{epoch:040x}", epoch, "a" * 100) for epoch in range(100, 200))
    source.view.drains = Drains([*newer, *source.view.drains])
    cluster.run(4 * NODE_TIMEOUT_MS)
    assert source.server.keyspace.databases[0].count_belonging(0) == len((KEY, COUNTER))


def test_a_source_that_may_keep_no_copies_says_that_it_deletes_its_keys():
    cluster, source, third = lose_target_after_its_receipt("passes empty slots on", replica_kept_copies=0)
    bring_in(cluster, source, third)
    assert not source.view.handoffs
    assert not kept_key_counts(source)
    assert sum("deletes its keys of 10 slots" in line for line in cluster.log) == 1


def test_a_source_reports_no_failure_if_its_lost_target_has_passed_all_slots_on():
    """Its replica is down and not marked FAIL, so the source has to wait with the deletion."""
    cluster = Move((1, 0, 0), appendonly=True, cluster_require_full_coverage=False, cluster_blacklist_ttl=2)
    (source, replica), (target,), (third,) = cluster.shards
    lose_source_after_grant(cluster, source, target, with_it=[replica])
    cluster.forget(source, replica)
    cluster.run(NODE_TIMEOUT_MS)
    move_on(cluster, target, third)
    target.kill()
    source.start()
    cluster.run(3 * NODE_TIMEOUT_MS)
    forget(cluster, target)
    cluster.ask(third, "CLUSTER", "MEET", *source.address)
    cluster.run(4 * NODE_TIMEOUT_MS)
    replica.start()
    cluster.run(4 * NODE_TIMEOUT_MS)
    assert cluster.status(source)["state"] == "success"


def test_a_source_keeps_no_key_if_its_successor_has_finished_the_drain_and_is_down():
    cluster, source, target, third = delete_key_without_source((1, 0, 0), LAST_SLOTS)
    move_on(cluster, target, third)
    assert cluster.owner_of(0) is third
    shut_down(cluster, cluster.shards[0][1])
    source.start()
    cluster.run(4 * NODE_TIMEOUT_MS)
    assert KEY not in cluster.ask(source, "KEYS", "*")


def test_a_target_with_snapshots_saves_the_last_writes_without_waiting_for_the_source():
    cluster = Move(cluster_require_full_coverage=False, **SNAPSHOTS)
    lose_source_after_grant(cluster, cluster.source, cluster.target)
    target = cluster.target
    count = cluster.ask(target, "GET", COUNTER)
    saves = target.server.rdb.saves
    cluster.ask(target, "SET", KEY, "later")
    cluster.run(4 * NODE_TIMEOUT_MS)
    assert target.server.rdb.saves == saves, "it saves only once"
    target.kill()
    target.start()
    cluster.run_until(lambda: target.view.state_ok, "it serves")
    assert cluster.ask(target, "GET", COUNTER) == count


def test_a_target_that_has_all_slots_is_a_single_shard_without_waiting_for_the_source():
    cluster = Move((0, 0), slot_counts=(10, 16374), appendonly=True, cluster_single_shard=True)
    lose_source_after_grant(cluster, cluster.source, cluster.target)
    assert cluster.ask(cluster.target, "MSET", "a", 1, "b", 2) == "OK"


def test_a_move_that_has_to_wait_for_the_source_names_it():
    cluster, source, target, third = delete_key_without_source()
    move_on(cluster, target, third)
    cluster.run_until(lambda: cluster.status(target)["state"] == "failed", "it gives up", patience_ms=90_000)
    assert f"its source {source.id}" in cluster.status(target)["message"]


@pytest.mark.parametrize("leads_other_shard", [False, True])
def test_a_returning_source_finishes_although_the_target_has_moved_to_another_shard(leads_other_shard):
    move = Move((0, 1, 0, 0, 0), appendonly=True, cluster_require_full_coverage=False)
    source, (target, successor), (other,) = move.source, *move.shards[1:3]
    lose_source_after_grant(move, source, target)
    move.ask(successor, "CLUSTER", "FAILOVER")
    move.run_until(lambda: target.view.myself.is_replica, "the successor leads")
    move.ask(target, "CLUSTER", "REPLICATE", other.id)
    move.run(8000)
    if leads_other_shard:
        move.ask(target, "CLUSTER", "FAILOVER")
        move.run_until(lambda: target.view.myself.is_primary, "the target leads the other shard")
    move.network.cut([source.host], [successor.host])
    source.start()
    move.run_until(lambda: source.view.nodes[target.id].shard_id == other.view.myself.shard_id, "it knows")
    move.network.heal()
    move.run_until(lambda: not any(node.view.handoffs for node in move.nodes), "the migration ends")
    assert move.ask(successor, "GET", KEY) == "value"
    assert not len(source.server.keyspace)
