"""Search indexes during the move of a whole database, or of slots."""

from __future__ import annotations

import pytest
from hiredis import ReplyError

from shoal.node.modules.search.schema import dropping
from shoal.node.server.jobs import index_filling, stepping
from tests.sim.migration.database_move import HOME, MOVING, DatabaseMove
from tests.sim.migration.move import TAG, Move
from tests.sim.nodes.links import HandedBack, Link

CREATE, COUNT = "FT.CREATE i SCHEMA t TEXT", "FT.SEARCH i tea LIMIT 0 0"
DOCUMENTS = 400


class SearchMove(DatabaseMove):
    def fill(self) -> None:
        self.moving.ask("EVAL", f"for n = 1, {DOCUMENTS} do redis.call('HSET', n, 't', 'tea') end", 0)

    def holders(self) -> list[int]:
        return [number for number, node in enumerate(self.nodes) if self.ask(node, "FT._DATABASES")]


def test_a_canceled_move_leaves_nothing_and_changes_follow_the_next_one():
    move = SearchMove((1, 1, 0))
    move.moving.ask_each(f"{CREATE}; FT.DICTADD d old")
    move.hold_in_snapshot()
    move.run(10)
    assert move.holders() == [0, 1, 2, 3]
    assert isinstance(move.link(move.target).ask("FT._LIST"), HandedBack)
    move.ask(move.source, "CLUSTER", "CANCELSLOTMIGRATIONS")
    move.finish()
    assert move.holders() == [0, 1]
    move.hold_in_snapshot()
    move.moving.ask_each("FT.DROPINDEX i; FT.CREATE j SCHEMA t TAG; FT.DICTADD d new; FT.DICTDEL d old")
    move.finish()
    assert move.holders() == [2, 3]
    assert move.link(move.target).ask_each("FT._LIST; FT.DICTDUMP d") == [["j"], ["new"]]


@pytest.mark.parametrize("shard", [0, 1])
@pytest.mark.parametrize("hold", [SearchMove.hold_in_snapshot, SearchMove.hold_in_handoff])
def test_after_the_death_of_either_primary_only_the_owning_shard_has_the_index(hold, shard):
    move = SearchMove((1, 1, 0), appendonly=True)
    move.moving.ask_each(f"{CREATE}; HSET k t tea")
    hold(move)
    primary, replica = move.shards[shard]
    primary.kill()
    move.network.heal()
    move.run_until(lambda: replica.server.is_primary, "the replica takes over")
    primary.start()
    move.run_until(move.is_settled, "the migration ends")
    owner = move.owner_of(HOME)
    assert move.holders() == ([0, 1] if owner in move.shards[0] else [2, 3])
    assert move.link(owner).ask_each(COUNT) == [[1]]


def test_a_database_with_only_an_index_is_not_empty():
    move = SearchMove()
    move.moving.ask_each(f"FLUSHDB; {CREATE}")
    (reply,) = move.ask_all(move.source, [("CLUSTER", "SETSLOT", HOME, "NODE", move.target.id)])
    assert "is not empty" in str(reply)
    move.start()
    move.finish()
    assert move.holders() == [1]


def test_an_index_that_is_created_meanwhile_is_complete_before_the_pause(monkeypatch):
    move = SearchMove()
    move.fill()
    move.hold_in_snapshot()
    move.moving.ask_each(CREATE)
    monkeypatch.setattr(index_filling, "MAX_KEYS_PER_SLICE", 1)
    indexes, paused = move.target.server.keyspace.databases[MOVING].indexes, set()
    move.target.after_turn = lambda _: indexes.filling and paused.add(move.source.server.gates.paused_slots)
    move.finish()
    assert paused == {0} and move.link(move.target).ask_each(COUNT) == [[DOCUMENTS]]


def test_a_new_primary_does_not_answer_from_a_part_of_an_index():
    move = SearchMove((1, 0, 0))
    move.fill()
    replica = move.shards[0][1]
    indexes = replica.server.keyspace.databases[MOVING].indexes
    indexes.fill_one = lambda store: setattr(replica.server.keyspace, "fills_indexes", False)
    move.moving.ask_each(CREATE)
    move.ask(replica, "CLUSTER", "FAILOVER")
    move.run_until(lambda: replica.server.is_primary and move.is_settled(), "it takes over")
    for reply in move.link(replica).ask_each(f"{COUNT}; FT.AGGREGATE i *; FT.DROPINDEX i DD"):
        assert isinstance(reply, ReplyError) and "still building" in str(reply)
    del indexes.fill_one
    replica.server.keyspace.fills_indexes = True
    move.run(300)
    assert move.link(replica).ask_each(COUNT) == [[DOCUMENTS]]


def test_a_move_waits_for_the_deletions_of_a_drop(monkeypatch):
    monkeypatch.setattr(dropping, "MAX_BYTES_AT_ONCE", 0)
    monkeypatch.setattr(dropping, "MAX_KEYS_PER_STEP", 1)
    move = SearchMove((1, 1, 0))
    move.moving.ask_each(CREATE)
    move.fill()
    move.moving.send(("FT.DROPINDEX", "i", "DD"))
    move.start()
    move.finish()
    assert move.moving.replies == ["OK"] and move.link(move.target).ask("DBSIZE") == 2


def dropping_in_database_0(monkeypatch) -> tuple[Move, Link]:
    """Return a cluster whose source has begun to delete the documents of slot 0, and the drop's client."""
    monkeypatch.setattr(dropping, "MAX_BYTES_AT_ONCE", 0)
    monkeypatch.setattr(dropping, "MAX_KEYS_PER_STEP", 1)
    move = SearchMove((1, 1, 0))
    source = move.link(move.source, 0)
    source.ask_each(CREATE)
    move.ask_all(move.source, [("HSET", f"{TAG}{number}", "t", "tea") for number in range(DOCUMENTS)])
    source.send(("FT.DROPINDEX", "i", "DD"))
    move.run_until(lambda: len(move.source.server.keyspace) < DOCUMENTS, "the deletions begin")
    return move, source


def test_a_move_of_slots_waits_for_the_deletions_of_a_drop(monkeypatch):
    move, source = dropping_in_database_0(monkeypatch)
    Move.start(move)
    move.finish()
    move.run_until(lambda: source.replies, "the drop ends")
    assert move.owner_of(0) is move.target
    assert source.replies == ["OK"] and move.ask(move.target, "DBSIZE") == 0


def test_migrate_waits_for_the_deletions_of_a_drop(monkeypatch):
    move, source = dropping_in_database_0(monkeypatch)
    move.ask(move.target, "CLUSTER", "SETSLOT", 0, "IMPORTING", move.source.id)
    move.ask(move.source, "CLUSTER", "SETSLOT", 0, "MIGRATING", move.target.id)
    assert move.ask(move.source, "MIGRATE", *move.target.address, f"{TAG}0", 0, 1000) == "NOKEY"
    move.run_until(lambda: source.replies, "the drop ends")
    assert source.replies == ["OK"] and not len(move.target.server.keyspace)


def test_a_long_query_is_handed_back_when_its_database_has_left(monkeypatch):
    move = SearchMove()
    move.moving.ask_each(CREATE)
    move.fill()
    monkeypatch.setattr(stepping, "MAX_STEPS_PER_SLICE", 0)
    move.moving.send(("FT.AGGREGATE", "i", "*", "LOAD", 1, "t"))
    move.start()
    move.finish()
    monkeypatch.undo()
    move.run(300)
    assert list(map(type, move.moving.replies)) == [HandedBack]
