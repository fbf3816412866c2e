"""The end of a MIGRATE: when the source deletes the keys, and what follows."""

from __future__ import annotations

import pytest

from shoal.cluster.slots import key_slot
from shoal.node.resp.writer import encode_command
from shoal.node.server.cluster.migrate import FAILOVER_ERROR
from shoal.node.server.server import Server
from shoal.node.server.state.effects import MigrateKeys
from tests.cluster.stage import A, B, E
from tests.unit.server.client import Client, World
from tests.unit.server.cluster.member import KEY, Member


@pytest.fixture
def world() -> World:
    return World()


def begin_move(client: Client) -> MigrateKeys:
    client("SET", "k", "v")
    client.send(encode_command((b"MIGRATE", b"127.0.0.1", b"7001", b"k", b"0", b"1000")))
    return next(effect for effect in client.server.effects if isinstance(effect, MigrateKeys))


def keys_of(server: Server) -> list[bytes]:
    return list(server.keyspace.databases[0].keys())


def test_a_key_that_arrived_is_deleted(world: World) -> None:
    client = world.client()
    world.server.keys_in_flight.finish(begin_move(client), [b"k"], None)
    assert client.received() == ["OK"] and keys_of(world.server) == []


def test_a_node_demoted_meanwhile_deletes_nothing(world: World) -> None:
    client = world.client()
    request = begin_move(client)
    world.server.follow_primary("127.0.0.1", 7002)
    world.server.keys_in_flight.finish(request, [b"k"], None)
    assert client.received() == [FAILOVER_ERROR] and keys_of(world.server) == [b"k"]


def test_the_failover_command_hands_over_only_with_the_deletion(world: World) -> None:
    client, replica = world.client(), world.client()
    history = world.server.replication.history
    history.keep_backlog(1 << 20)
    request = begin_move(client)
    replica.send(b"PSYNC %b %d\r\n" % (history.replid.encode(), history.offset + 1))
    assert world.client()("FAILOVER") == "OK"
    replica.send(b"REPLCONF ACK %d\r\n" % history.offset)
    assert world.server.is_primary
    world.server.keys_in_flight.finish(request, [b"k"], None)
    assert client.received() == ["OK"] and keys_of(world.server) == []
    replica.send(b"REPLCONF ACK %d\r\n" % history.offset)
    assert not world.server.is_primary


def test_a_released_key_serves_no_client_after_a_failover_has_paused_writes(world: World) -> None:
    """A pop after the final offset would leave the element on the new primary too."""
    server = world.server
    history = server.replication.history
    history.keep_backlog(1 << 20)
    worker = world.client()
    worker.send(b"BLMOVE jobs k LEFT LEFT 0\r\n")
    request = begin_move(world.client())
    world.client()("RPUSH", "jobs", "job")
    world.pass_time(1)

    server.pause.failover_until_ms = server.keyspace.steady_ms + 60_000
    server.keys_in_flight.finish(request, [b"k"], None)
    server.propagation.flush()
    final_offset = history.offset
    world.pass_time(1)
    assert worker.received() == []
    assert history.offset == final_offset
    assert not server.wants_turn

    world.pass_time(60_000)
    assert worker.received() == ["job"]


@pytest.mark.parametrize(("error", "reply", "left"), [(None, "OK", []), ("IOERR", "IOERR", [KEY])])
def test_a_key_is_kept_until_the_successor_of_its_target_has_it(
    error: str | None, reply: str, left: list[bytes]
) -> None:
    member, slot = Member(A), key_slot(KEY)
    view, client = member.cluster.view, member.client()
    member.set_cluster_ok(True)
    assert client("CLUSTER", "SETSLOT", slot, "MIGRATING", B) == "OK"
    client.send(encode_command((b"MIGRATE", b"10.0.0.2", b"7000", KEY, b"0", b"1000")))
    request = next(effect for effect in member.server.effects if isinstance(effect, MigrateKeys))
    view.mark_migrating(slot, view.nodes[E])
    member.server.keys_in_flight.finish(request, [KEY], None)
    assert client.received() == [] and member.server.gates.migrating_keys == {KEY}
    repeat = [effect for effect in member.server.effects if isinstance(effect, MigrateKeys)][-1]
    assert repeat.host == view.nodes[E].ip
    member.server.keys_in_flight.finish(repeat, [] if error else [KEY], error)
    assert client.received() == [reply] and keys_of(member.server) == left
