"""What a client can cost the others before it has logged in."""

from __future__ import annotations

import pytest

from shoal.cluster.effects import LogLine
from shoal.node.server.client_input import TURNS_PER_ROUND
from shoal.node.server.clients.client_limits import LOGIN_GRACE_MS, TOO_MANY_CLIENTS
from shoal.node.server.state.context import UNAUTHENTICATED_LOG_INTERVAL_MS
from tests.unit.server.client import World

ADDRESS = "127.0.0.1:1"


def test_at_maxclients_the_oldest_stranger_makes_room():
    world = World(requirepass="secret", maxclients=3)
    member, older, newer = clients = [world.client() for _ in range(3)]
    refusal = world.server.client_limits.refusal
    assert member("AUTH", "secret") == "OK"
    assert refusal(ADDRESS) == TOO_MANY_CLIENTS
    world.pass_time(LOGIN_GRACE_MS)
    assert refusal(ADDRESS) is None
    assert [client for client in clients if client.is_dropped] == [older]
    assert newer("AUTH", "secret") == "OK"
    assert refusal(ADDRESS) == TOO_MANY_CLIENTS


@pytest.mark.parametrize("count", [10, 500])
def test_floods_run_a_few_commands_per_turn_and_starve_no_one(count):
    world = World(requirepass="secret")
    flooders, member = [world.client() for _ in range(count)], world.client()
    for flooder in flooders:
        flooder.send(b"PING\r\n" * 100)
        flooder.received()
    member.send(b"AUTH secret\r\nPING\r\n")
    world.pass_time(1)
    assert sum(len(flooder.received()) for flooder in flooders) == 1 + count // TURNS_PER_ROUND
    for _ in range(TURNS_PER_ROUND):
        world.pass_time(1)
    assert member.received() == ["OK", "PONG"]


def test_strangers_cannot_fill_the_log():
    world = World(requirepass="secret")
    for expected in (1, 2):
        for _ in range(10):
            world.client().send(b"POST / HTTP/1.1\r\n")
        assert sum(isinstance(effect, LogLine) for effect in world.server.effects) == expected
        world.pass_time(UNAUTHENTICATED_LOG_INTERVAL_MS)


@pytest.mark.parametrize("empty", [b"*0\r\n", b"*-1\r\n", b"\r\n"])
def test_an_empty_request_does_not_lift_the_limits(empty):
    client = World(requirepass="secret").client()
    client.send(empty + b"*11\r\n")
    assert client.received() == ["ERR Protocol error: unauthenticated multibulk length"]
