"""The work for each slot of a key-by-key migration does not grow with the node's other clients and keys."""

from __future__ import annotations

import sys

from shoal.cluster.machine import ClusterMachine
from shoal.cluster.routing import SERVE
from shoal.cluster.slots import key_slot
from shoal.node.persistence.restore_keys_payload import MovingKey, pack
from shoal.node.server.cluster.migration.journal import Position
from tests.cluster.stage import A, B
from tests.unit.server.cluster.member import Member, channel_of


def serving_member() -> Member:
    member = Member(A)
    member.set_cluster_ok(True)
    return member


def test_the_arrivals_of_a_closed_slot_are_no_longer_watched():
    """Each change of the topology looks at all watched keys."""
    member = serving_member()
    client, key = member.client(), channel_of(member, B).encode()
    watchers = member.server.keyspace.databases[0].watchers
    client("CLUSTER", "SETSLOT", key_slot(key), "IMPORTING", B)
    client(*pack([MovingKey(key, 0, b"v")], replace=False))
    assert list(watchers) == [key]
    client("CLUSTER", "SETSLOT", key_slot(key), "STABLE")
    assert not watchers


def test_the_awaited_replicas_are_looked_up_once_for_each_view(monkeypatch):
    member, lookups = serving_member(), []
    journal = member.server.import_replies.journal
    monkeypatch.setattr(ClusterMachine, "awaited_replicas", property(lambda _: lookups.append(1) or []))
    for _ in range(2):
        member.client()("CLUSTER", "SETSLOT", 0, "STABLE")
        for _ in range(3):
            journal.replicas_behind(Position())
    assert len(lookups) == 2


def test_blocked_clients_are_routed_again_only_once_their_slot_has_gone(monkeypatch):
    member, routed = serving_member(), []
    moving, staying = channel_of(member, A, "moving"), channel_of(member, A, "staying")
    for key in (moving, staying):
        member.client().send(f"BLPOP {key} 0\r\n".encode())
    module = sys.modules[type(member.server.blocked_on_keys).__module__]
    monkeypatch.setattr(module, "route_blocked", lambda key, **_: routed.append(key.decode()) or SERVE)
    slot, view = key_slot(moving.encode()), member.cluster.view
    member.client()("CLUSTER", "SETSLOT", slot, "MIGRATING", B)
    member.topology_changes()
    assert routed == []
    view.assign(1 << slot, view.nodes[B])
    member.client()("CLUSTER", "SETSLOT", 0, "MIGRATING", B)
    member.topology_changes()
    assert routed == [moving]


def test_a_watch_ends_with_an_import_that_began_in_the_same_turn():
    member = serving_member()
    tool, client, key = member.client(), member.client(), channel_of(member, B)
    tool("CLUSTER", "SETSLOT", key_slot(key.encode()), "IMPORTING", B)
    assert (client("ASKING"), client("WATCH", key)) == ("OK", "OK")
    member.cluster.view.close_all_slots()
    member.topology_changes()
    assert client.session.watched_changed
