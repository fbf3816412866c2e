"""An observer's index equals one rebuilt from the data on every node, at every turn of a migration."""

from __future__ import annotations

from random import Random

import pytest

from shoal.node.dataset.observers import Change
from tests.sim.migration.move import TAG, Move
from tests.unit.dataset.mirrors import EventMirror, Mirror, Mirrors, Strings

WRITES = ("SET {} 1", "APPEND {} 2", "HSET {} f 1", "HPEXPIRE {} 9 FIELDS 1 f", "DEL {}", "PEXPIRE {} 20")


@pytest.mark.parametrize("is_canceled", [False, True])
def test_indexes_follow_a_migration(is_canceled: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(EventMirror, "prefixes", (b"",))
    move, rng = Move((1, 1, 0)), Random(1)
    mirrors = {node: Mirrors(node.server.keyspace, (Mirror, Strings)) for node in move.nodes}
    for node in move.nodes:
        node.after_turn = lambda node: mirrors[node].check()

    def write() -> None:
        lines = [rng.choice(WRITES).format(f"{TAG}{rng.randrange(12)}") for _ in range(40)]
        move.ask_all(move.source, [line.split() for line in lines])

    write()
    move.hold_in_snapshot()
    write()
    if is_canceled:
        move.ask(move.source, "CLUSTER", "CANCELSLOTMIGRATIONS")
    move.finish()
    loser, winner = (move.target, move.source) if is_canceled else (move.source, move.target)
    assert Change.LOADED in mirrors[move.target].events.seen
    assert Change.DROPPED in mirrors[loser].events.seen
    assert not loser.server.keyspace.databases[0].index_of(Mirror).digests
    assert winner.server.keyspace.databases[0].index_of(Mirror).digests
