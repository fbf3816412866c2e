"""CLUSTER FLUSHSLOT and TRIMSLOTS, with replicas, files and migrations."""

from __future__ import annotations

import pytest

from shoal.cluster.slots import home_slot
from shoal.node.dataset.database import Database
from shoal.node.persistence.rdb_writer import needs_redis_8_8
from shoal.node.server.commands.cluster_mode import slot_keys
from tests.sim.migration.move import KEY, STAYING, TAG, Move
from tests.sim.nodes.cluster import Cluster, tag_of
from tests.sim.nodes.links import WHOLE, Link

FLUSH, TRIM = ("CLUSTER", "FLUSHSLOT", 0), ("TRIMSLOTS", "RANGES", 1, 0, 0)
RELEASE = ("CLUSTER", "DELSLOTS", 0)


def keys_of(node):
    return [key.decode() for key, _ in node.server.keyspace.databases[0].items()]


@pytest.mark.parametrize("commands", [[FLUSH], [RELEASE, TRIM], [RELEASE, ("MULTI",), TRIM, ("EXEC",)]])
def test_the_keys_stay_deleted_on_replicas_and_after_a_restart(commands, monkeypatch):
    monkeypatch.setattr(slot_keys, "SLICE_NS", -1)
    move = Move((1, 0, 0), appendonly=True, cluster_require_full_coverage=False)
    move.ask(move.source, "MSET", *(f"{TAG}{number}" for number in range(3000)))
    move.ask(move.source, "SET", STAYING, 1)
    assert move.ask_all(move.source, [*commands, ("DBSIZE",)])[-1] == 1
    move.run(1500)
    assert [keys_of(node) for node in move.shards[0]] == [[STAYING]] * 2
    move.source.kill()
    move.source.start()
    move.run_until(lambda: keys_of(move.source), "the AOF is loaded")
    assert keys_of(move.source) == [STAYING]


def test_a_flush_aborts_a_transaction_that_watches_a_key():
    move = Move()
    assert move.ask_all(move.source, [("WATCH", KEY), FLUSH, ("MULTI",), ("EXEC",)])[-1] is None


def test_a_flush_of_the_source_reaches_the_target():
    move = Move()
    move.hold_in_snapshot()
    assert move.ask(move.source, *FLUSH) == "OK"
    assert move.finish()["state"] == "success"
    assert keys_of(move.target) == []


def test_neither_deletes_the_copy_of_a_migration():
    move = Move()
    move.hold_in_snapshot()
    assert set(map(str, move.ask_all(move.target, [FLUSH, TRIM]))) == {"ERR the slot 0 is being migrated"}
    move.finish()
    assert keys_of(move.target) == [KEY]


def test_keys_that_arrived_one_by_one_are_not_trimmed():
    move = Move()
    move.send_keys(KEY)
    assert str(move.ask_all(move.target, [TRIM])[0]) == "ERR the slot 0 is being migrated"


def test_a_flush_of_its_home_slot_leaves_a_whole_database():
    cluster, slot = Cluster(1, (0, 0, 0), **WHOLE), home_slot(1)
    link = Link(cluster, cluster.owner_of(slot), 1)
    link.ask("MSET", "a", 1, tag_of(slot), 2)
    assert cluster.ask(cluster.owner_of(slot), "CLUSTER", "FLUSHSLOT", slot) == "OK"
    assert link.ask("DBSIZE") == 2


def test_a_flush_drops_keys_one_by_one_only_where_an_index_may_have_some(monkeypatch):
    move, dropped, drop = Move(), [], Database.drop
    move.ask(move.source, "MSET", *(f"{TAG}{number}" for number in range(6000)))
    move.ask(move.source, "ARSET", f"{TAG}array", 0, "x")
    monkeypatch.setattr(Database, "drop", lambda *args: dropped.append(drop(*args)))
    move.ask(move.source, *FLUSH)
    assert 0 < len(dropped) <= slot_keys.KEYS_PER_DEL
    assert keys_of(move.source) == [] and not needs_redis_8_8(move.source.server.keyspace)
