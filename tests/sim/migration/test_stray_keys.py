"""Keys that clients cannot read go to a kept copy, and never come back by themselves."""

from __future__ import annotations

from copy import deepcopy

import pytest

from shoal.cluster.state import removal
from shoal.cluster.state.handoff_state import Stage
from shoal.node.dataset.keyspace import Keyspace
from shoal.node.persistence.rdb_loader import RdbLoader
from shoal.node.persistence.unserved_slots import KEPT_FIELD
from tests.sim.durable.durable_shard import cut_replication
from tests.sim.failover.restarts import kept_key_counts, stop
from tests.sim.migration.database_move import HOME, MOVING, DatabaseMove
from tests.sim.migration.missed_imports import (
    assert_saves_key,
    fill_the_places_for_copies,
    force_slots_on,
    let_migration_end,
    stages,
    with_and_without_aof,
)
from tests.sim.migration.move import KEY, STAYING, TAG, Move
from tests.sim.nodes.node import Node
from tests.sim.nodes.tool import run_tool

SAVE_RULES = ((3600, 1),)
LONG_LIST = f"{TAG}list"
LENGTH = 5000


def take_slots(move: Move) -> None:
    force_slots_on(move, move.target)
    move.run_until(lambda: move.source.view.stray_bits, "the former owner learns of it")


def without_room(replicas=(0, 0, 0), **directives) -> Move:
    move = Move(replicas, replica_kept_copies=1, **directives)
    move.ask(move.source, "SET", STAYING, "stays")
    fill_the_places_for_copies(move.source)
    take_slots(move)
    move.run(3000)
    return move


def start_standalone(move: Move, node: Node, **directives) -> Node:
    """Start a server without cluster mode on a copy of the node's data files."""
    server = Node(move.network, move.rng, "10.0.9.9", move.log, cluster_enabled=False, **directives)
    server.storage = node.storage.copy()
    server.storage.files.pop("dump.rdb.kept-1", None)
    server.start()
    move.run(500)
    return server


def test_a_forced_slot_leaves_one_copy_that_why_describes_after_a_restart():
    move = Move((1, 0, 0), appendonly=True)
    source, replica = move.shards[0]
    take_slots(move)
    assert move.ask_all(source, [("DBSIZE",), ("CLUSTER", "COUNTKEYSINSLOT", 0)]) == [0, 0]
    assert_saves_key(move, source)
    assert (len(replica.server.keyspace), kept_key_counts(replica)) == (0, [])
    stop(move, source)
    source.start()
    move.run_until(move.is_settled, "it is back")
    assert run_tool(move, "fix", "--search-multiple-owners")[0] == 0
    assert move.ask(move.target, "GET", KEY) is None
    report = str(run_tool(move, "why cluster")[1])
    assert "dump.rdb.kept-1 has slot 0, from 20" in report
    assert "another shard got them by force" in report
    assert "brings back those that clients have deleted" in report


@pytest.mark.parametrize("step", ["NODE", "IMPORTING", "atomic"])
def test_a_slot_that_comes_back_at_once_waits_for_the_removal(step):
    move = Move(cluster_node_timeout=5000)
    take_slots(move)
    if step == "atomic":
        move.ask(move.target, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 9, "NODE", move.source.id)
        move.run_until(lambda: move.owner_of(0) is move.source, "the slots are back")
    else:
        node = move.source if step == "NODE" else move.target
        move.ask(move.source, "CLUSTER", "SETSLOT", 0, step, node.id)
    assert (len(move.source.server.keyspace), kept_key_counts(move.source)) == (0, [1])


@with_and_without_aof
def test_without_room_the_keys_stay_unreadable_and_the_node_serves_its_other_slots(appendonly):
    move = without_room(appendonly=appendonly, save=SAVE_RULES)
    source = move.source
    for _ in ("before a restart", "after it"):
        assert move.ask(source, "KEYS", "*") == [STAYING]
        assert move.ask(source, "SET", STAYING, "again") == "OK"
        replies = move.ask_all(
            source,
            [
                ("CLUSTER", "SETSLOT", 0, "NODE", source.id),
                ("CLUSTER", "SETSLOT", 0, "IMPORTING", move.target.id),
            ],
        )
        assert all("still has old keys here" in str(reply) for reply in replies)
        assert "cannot-keep-copy" in str(run_tool(move, "why cluster")[1])
        stop(move, source)
        source.start()
        move.run(5000)
    move.ask(source, "CLUSTER", "DELSLOTS", 0)
    assert "still has old keys here" in str(move.ask_all(source, [("CLUSTER", "ADDSLOTS", 0)]))
    del source.storage.files["dump.rdb.kept-1"]
    assert_saves_key(move, source)


def test_a_successor_finishes_the_removal():
    move = without_room((1, 0, 0))
    replica = move.shards[0][1]
    move.ask(replica, "CLUSTER", "FAILOVER")
    move.run_until(lambda: replica.server.is_primary, "it takes over")
    assert_saves_key(move, replica)
    assert len(move.source.server.keyspace) == 1


def test_a_whole_database_is_kept_with_its_home_slot():
    move = DatabaseMove()
    target = move.target
    move.ask_all(target, [("CLUSTER", "SETSLOT", HOME, "NODE", target.id), ("CLUSTER", "BUMPEPOCH")])
    move.run(3000)
    assert [len(each) for each in move.source.server.keyspace.databases if each] == [1]
    kept = Keyspace(MOVING + 1)
    RdbLoader(kept).feed(bytes(move.source.storage.files["dump.rdb.kept-1"].data))
    assert sorted(kept.databases[MOVING].keys()) == [b"a", b"b"]


@pytest.mark.parametrize("fails_over", [False, True])
def test_stable_removes_nothing_so_that_a_repair_finds_the_keys(fails_over):
    move = Move((0, 1, 0))
    move.send_keys(KEY)
    for node in (move.source, move.target):
        move.ask(node, "CLUSTER", "SETSLOT", 0, "STABLE")
    if fails_over:
        move.ask(move.shards[1][1], "CLUSTER", "FAILOVER")
    move.run(4000)
    assert run_tool(move, "fix", "--search-multiple-owners")[0] == 0
    assert move.ask(move.owner_of(0), "GET", KEY) == "value"
    assert not any(map(kept_key_counts, move.nodes))


def test_a_successor_without_the_importing_mark_asks_the_source_for_it():
    move = Move((0, 1, 0))
    replica = move.shards[1][1]
    for each in move.target.server.replication.stream.attached:
        each.knows_open_slots = False  # as if it ran Redis
    move.send_keys(KEY)
    assert not replica.view.importing
    move.ask(replica, "CLUSTER", "FAILOVER")
    move.run(4000)
    assert move.ask_all(replica, [("ASKING",), ("GET", KEY)]) == ["OK", "value"]


def test_keys_stay_for_a_repair_if_an_outdated_view_gives_their_slot_to_its_former_owner():
    move = Move(appendonly=True, cluster_require_full_coverage=False)
    source, target = move.source, move.target
    before_the_move = deepcopy(target.storage.files["nodes.conf"])
    move.send_keys(KEY)
    move.ask(target, "CLUSTER", "SETSLOT", 0, "NODE", target.id)
    move.run(500)
    for node in (source, target):
        node.kill()
    target.storage.files["nodes.conf"] = before_the_move
    target.start()
    move.run(5000)
    source.start()
    move.run(5000)
    assert run_tool(move, "fix", "--yes")[0] == 0
    assert move.ask(move.owner_of(0), "GET", KEY) == "value"


def test_a_killed_target_still_imports_the_keys_in_its_aof():
    move = Move(appendonly=True)
    move.ask(move.target, "CLUSTER", "SETSLOT", 1, "IMPORTING", move.source.id)  # the next save would be late
    move.send_keys(KEY)
    move.target.kill()
    move.source.kill()
    move.target.start()
    assert 0 in move.target.view.importing


@pytest.mark.parametrize("is_migrating", [False, True])
def test_an_importing_mark_in_the_files_of_an_earlier_release_counts_only_with_its_source(is_migrating):
    move = Move(save=SAVE_RULES)
    target = move.target
    move.send_keys(KEY)
    if not is_migrating:
        move.ask(move.source, "CLUSTER", "SETSLOT", 0, "STABLE")
    del target.server.marks.loaded[KEPT_FIELD]
    move.ask(target, "SAVE")
    move.crash_and_restart(target)
    move.run(6000)
    assert (0 in target.view.importing, kept_key_counts(target)) == (
        is_migrating,
        [] if is_migrating else [1],
    )


def test_a_claim_by_force_during_a_handoff_is_no_proof():
    move = Move()
    move.hold_in_handoff()
    move.crash_and_restart(move.target)
    move.run_until(lambda: not stages(move.target), "the target gives up")
    force_slots_on(move, move.target)
    move.run(500)
    move.network.heal()
    assert_saves_key(move, move.source)


def cut_a_long_list(replicas=(0, 0, 0), **directives) -> Move:
    """Hold a migration when KEY and a part of a list have arrived."""
    move = Move(replicas, **directives)
    move.ask_all(move.source, [("RPUSH", LONG_LIST, *["x" * 20] * 200)] * (LENGTH // 200))
    move.ask(move.source, "CONFIG", "SET", "rdb-key-save-delay", 100_000)
    move.start()
    database = move.target.server.keyspace.databases[0]
    move.run_until(lambda: database.stored(LONG_LIST.encode()), "a part arrives")
    move.source.server.config.rdb_key_save_delay = 100_000_000
    move.run(50)
    assert len(database.stored(LONG_LIST.encode())) < LENGTH
    return move


@with_and_without_aof
def test_a_server_that_starts_on_an_unfinished_import_keeps_only_its_whole_values(appendonly):
    move = cut_a_long_list(appendonly=appendonly)
    whole = len(move.target.server.keyspace) - 1
    move.ask(move.target, "SAVE")
    server = start_standalone(move, move.target, appendonly=appendonly, save=SAVE_RULES)
    assert move.ask(server, "DBSIZE") == 0
    assert sum(kept_key_counts(server)) == whole
    move.ask(server, "SET", KEY, "new")
    stop(move, server)
    server.start()
    move.run(500)
    assert move.ask(server, "GET", KEY) == "new"


@with_and_without_aof
@pytest.mark.parametrize("member", [0, 1], ids=["primary", "replica"])
def test_a_server_that_starts_on_stray_keys_does_not_serve_them(member, appendonly):
    move = without_room((1, 0, 0), appendonly=appendonly)
    node = move.shards[0][member]
    move.ask(node, "SAVE")
    server = start_standalone(move, node, appendonly=appendonly)
    assert (move.ask(server, "KEYS", "*"), kept_key_counts(server)) == ([STAYING], [1])


def test_a_takeover_serves_no_part_of_a_value_in_slots_that_its_shard_has_got():
    move = cut_a_long_list((0, 1, 0))
    replica = move.shards[1][1]
    replica.pause()
    cut_replication(move, move.target, replica)
    let_migration_end(move)
    replica.resume()
    move.run_until(lambda: replica.view.slot_owner[0].id == move.target.id, "it has heard the claim")
    move.target.kill()
    assert stages(replica) == [Stage.ARRIVING]
    move.ask(replica, "CLUSTER", "FAILOVER", "TAKEOVER")
    assert move.ask(replica, "LLEN", LONG_LIST) == 0


@pytest.mark.parametrize("cause", ["force", "export", "failed import", "marked file"])
def test_nothing_is_deleted_if_the_one_function_finds_nothing(cause, monkeypatch):
    monkeypatch.setattr(removal, "find_removal", lambda holdings: removal.Removal())
    move = Move()
    holder = move.source
    if cause == "force":
        force_slots_on(move, move.target)
    elif cause == "export":
        move.start()
    else:
        move.hold_in_snapshot()
        holder = move.target
        move.ask(holder, "SAVE")
        move.ask(move.source, "CLUSTER", "CANCELSLOTMIGRATIONS")
        if cause == "marked file":
            holder = start_standalone(move, holder)
    move.run(5000)
    assert len(holder.server.keyspace) == 1


def test_a_replaced_source_still_knows_its_open_slot_when_it_takes_over_again():
    move = Move((1, 0, 0))
    source, successor = move.shards[0]
    move.send_keys(KEY)
    for node in (successor, source):
        move.ask(node, "CLUSTER", "FAILOVER")
        move.run(2000)
        assert node.server.is_primary
    assert "ASK 0" in str(move.ask_all(source, [("GET", KEY)]))
