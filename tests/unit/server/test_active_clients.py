"""INFO skips the idle clients, and still reports what a visit to every client would."""

from random import Random

import pytest

from shoal.node.resp.writer import encode_command
from shoal.node.server.clients import client_memory
from shoal.node.server.clients.client_memory import client_bytes
from shoal.node.server.commands.monitoring.info_sections import info_text
from tests.unit.server.client import World, fields

COMMANDS = """
GET k; SET k v; WATCH k; WATCH j; UNWATCH; MULTI; EXEC; SUBSCRIBE c; UNSUBSCRIBE; PUBLISH c v; RESET; RESET;
BLPOP l 0; BLPOP l 1; RPUSH l a b; CLIENT TRACKING ON BCAST PREFIX k; INFO clients; MONITOR; HELLO 3
"""
REQUESTS = [encode_command(command.encode().split()) for command in COMMANDS.split(";")]


def test_only_the_clients_that_hold_something_stay_active() -> None:
    world = World()
    idle, watching = world.client(), world.client()
    idle("INFO")
    watching("WATCH", "k")
    world.pass_time(1000)
    assert world.server.context.active_clients.all() == {watching.session}
    world.server.disconnect(watching.session)
    assert not world.server.context.active_clients.all()


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_the_figures_are_those_of_all_clients(seed: int) -> None:
    rng, world = Random(seed), World()
    unsent = {world.client(): b"" for _ in range(8)}
    for _ in range(400):
        client = rng.choice(list(unsent))
        data = unsent[client] + b"".join(rng.choices(REQUESTS, k=rng.randrange(3)))
        size = rng.randrange(len(data) + 1) if rng.random() < 0.2 else len(data)
        if size:
            client.send(data[:size])
        unsent[client] = data[size:]
        if rng.random() < 0.05:
            world.server.disconnect(client.session)
            del unsent[client]
            unsent[world.client()] = b""
        sessions = world.server.sessions.values()
        expected = {
            "mem_clients_normal": sum(map(client_bytes, sessions)),
            "client_recent_max_output_buffer": max(each.out_bytes for each in sessions),
            "pubsub_clients": sum(each.subscriptions is not None for each in sessions),
            "watching_clients": sum(bool(each.watched) for each in sessions),
            "clients_in_timeout_table": sum(
                bool(each.blocked and each.blocked.deadline_ms) for each in sessions
            ),
        }
        found = fields(info_text(world.server, ["clients", "memory"]))
        assert {name: int(found[name]) for name in expected} == expected
        for reader in rng.sample(list(unsent), 6):
            reader.received()
        world.pass_time(rng.choice([0, 1000]))


def test_info_does_not_measure_the_buffers_of_clients_that_have_none(monkeypatch):
    world = World()
    clients = [world.client() for _ in range(5)]
    assert [client("PING") for client in clients] == ["PONG"] * 5
    monkeypatch.delattr(client_memory, "input_bytes")
    monkeypatch.delattr(client_memory, "output_bytes")
    assert world.server.memory.client_bytes() == 5 * client_memory.SESSION_BYTES
