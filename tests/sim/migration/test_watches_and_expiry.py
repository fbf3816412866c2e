"""What clients know about keys stays true while those move."""

from __future__ import annotations

import pytest

from shoal.cluster.slots import home_slot, key_slot
from shoal.node.dataset.observers import Change, KeyObserver
from shoal.node.server.cluster.migration import protocol
from shoal.node.server.state.effects import SendToPeer
from tests.sim.migration.database_move import IN_HOME, MOVING, DatabaseMove
from tests.sim.nodes.client import Client
from tests.sim.plain.plain_cluster import C, PlainCluster, PlainConnection


@pytest.mark.parametrize("database", [None, 0, 1], ids=["client port", "spread", "whole"])
def test_a_watch_breaks_if_its_key_has_been_away_and_only_then(database):
    cluster = PlainCluster(0)
    _, home, away = cluster.nodes
    usual = PlainConnection(cluster, home, Client(cluster.network, home.address))
    watcher = usual if database is None else cluster.plain(database)
    slot, transaction = home_slot(1) if database else key_slot(C.encode()), ("MULTI", f"GET {C}", "EXEC")
    watcher("WATCH", C)
    cluster.move(slot + 1, away)
    assert watcher.pipeline(*transaction)[-1] == [None]
    watcher("WATCH", C)
    cluster.move(slot, away)
    cluster.plain(database or 0)("SET", C, "taken")
    cluster.move(slot, home)
    assert watcher.pipeline(*transaction)[-1] is None


class Expiries(KeyObserver):
    changes = (Change.EXPIRED, Change.FIELDS_EXPIRED)

    def __init__(self, move: DatabaseMove) -> None:
        self.names: list[str] = []
        for node in move.nodes:
            node.server.keyspace.observers.add(self)

    def key_changed(self, event) -> None:
        self.names.append("unpublished" if event.database.is_hidden(event.key) else event.name)


@pytest.mark.parametrize("is_canceled", [False, True])
@pytest.mark.parametrize("database", [0, MOVING])
def test_what_is_due_during_the_pause_expires_once(database, is_canceled):
    move = DatabaseMove()
    link, expiries = move.link(move.source, database), Expiries(move)
    link.ask_each(f"SET {IN_HOME} v PX 300; HSETEX {IN_HOME}h PX 300 FIELDS 1 f v")

    def cut(node, step):
        if isinstance(step, SendToPeer) and protocol.PAUSED in step.data:
            move.network.cut([move.source.host], [move.target.host])

    move.source.before_step = cut
    move.start()
    move.run_until(lambda: move.source.server.gates.paused_slots, "the pause begins")
    assert not expiries.names
    move.run(400)
    move.ask_all(move.source, [("KEYS", "*"), ("SCAN", 0)])
    if is_canceled:
        move.ask(move.source, "CLUSTER", "CANCELSLOTMIGRATIONS")
    assert move.finish()["state"] == ("cancelled" if is_canceled else "success")
    move.run(300)
    assert sorted(expiries.names) == ["expired", "hexpired"]


def test_randomkey_ends_if_all_keys_are_due_and_paused():
    move = DatabaseMove()
    move.ask(move.source, "SET", IN_HOME, "v", "PX", 300)
    move.hold_in_handoff()
    move.run(400)
    assert move.ask(move.source, "RANDOMKEY") == IN_HOME  # as on a replica
