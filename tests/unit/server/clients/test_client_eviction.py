"""`maxmemory-clients`: which clients are evicted, and which are exempt."""

from __future__ import annotations

import gc

import pytest

from shoal.node.resp.writer import encode_command
from shoal.node.runtime.process.heap import heap_meter
from shoal.node.server.clients.client_memory import output_bytes
from tests.unit.allocations import in_fresh_process
from tests.unit.server.client import Client, World, fields

KIB = 1024


@pytest.fixture
def world() -> World:
    return World()


def limited(world: World, kibibytes: int | str, **directives: str) -> None:
    value = kibibytes if isinstance(kibibytes, str) else kibibytes * KIB
    args = [arg for name, text in directives.items() for arg in (name, text)]
    assert world.client()("CONFIG", "SET", "maxmemory-clients", value, *args) == "OK"


def unfinished(client: Client, kibibytes: int) -> None:
    """Send the first `kibibytes` of a large command."""
    client.send(b"*2\r\n$3\r\nGET\r\n$%d\r\n" % (1000 * KIB) + b"x" * (kibibytes * KIB))


def evicted(world: World, *clients: Client) -> list[bool]:
    """Whether each client is closed at the end of this turn."""
    world.server.client_eviction.enforce()
    return [client.is_dropped for client in clients]


def test_the_largest_clients_are_evicted_until_the_rest_fit(world: World) -> None:
    limited(world, 300)
    clients = [world.client() for _ in range(5)]
    for client, size in zip(clients, (20, 40, 60, 80, 30), strict=True):
        unfinished(client, size)
    assert evicted(world, *clients) == [False] * 5
    unfinished(clients[0], 100)
    assert evicted(world, *clients) == [True, False, False, False, False]
    assert fields(world.client()("INFO", "stats"))["evicted_clients"] == "1"


def test_a_lower_limit_applies_at_once_and_zero_disables_it(world: World) -> None:
    clients = [world.client() for _ in range(3)]
    for client, size in zip(clients, (100, 200, 300), strict=True):
        unfinished(client, size)
    assert evicted(world, *clients) == [False, False, False]
    limited(world, 400)
    assert evicted(world, *clients) == [False, False, True]
    limited(world, 0)
    unfinished(clients[0], 500)
    assert not world.server.client_eviction.touched
    assert not clients[0].is_dropped


def test_the_limit_can_be_a_percentage_of_maxmemory(world: World) -> None:
    limited(world, "10%", maxmemory="1mb")
    client = world.client()
    unfinished(client, 50)
    assert evicted(world, client) == [False]
    unfinished(client, 60)
    assert evicted(world, client) == [True]


def test_a_command_that_exceeds_the_limit_does_not_run(world: World) -> None:
    limited(world, 100)
    client = world.client()
    client.send(b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$%d\r\n%b\r\n" % (200 * KIB, b"x" * (200 * KIB)))
    assert client.is_dropped
    assert len(world.server.keyspace) == 0


def test_watched_keys_and_queued_commands_count(world: World) -> None:
    client = world.client()
    limited(world, 100)
    for number in range(1000):
        client("WATCH", number)
        if evicted(world, client) == [True]:
            break
    assert client.is_dropped
    queueing = world.client()
    queueing("MULTI")
    queueing("SET", "k", "x" * 60 * KIB)
    assert evicted(world, queueing) == [False]
    queueing("SET", "k", "x" * 60 * KIB)
    assert evicted(world, queueing) == [True]


def test_a_transaction_of_many_small_commands_counts(world: World) -> None:
    limited(world, 100)
    client = world.client()
    client("MULTI")
    for _ in range(100):
        client.send(encode_command([b"SET", b"k", b"x" * KIB]))
        client.received()
    assert evicted(world, client) == [True]


def test_a_subscriber_that_does_not_read_is_evicted(world: World) -> None:
    listener, speaker = world.client(), world.client()
    limited(world, 100)
    listener("SUBSCRIBE", "x")
    for _ in range(10):
        speaker("PUBLISH", "x", "y" * 20 * KIB)
        if evicted(world, listener) == [True]:
            break
    assert listener.is_dropped
    assert not speaker.is_dropped


def test_no_evict_exempts_a_client_while_it_is_on(world: World) -> None:
    client = world.client()
    client("CLIENT", "NO-EVICT", "on")
    limited(world, 100)
    client("MULTI")
    client("SET", "k", "x" * 200 * KIB)
    assert evicted(world, client) == [False]
    shown = dict(pair.split("=", 1) for pair in world.client()("CLIENT", "LIST").split("\n")[0].split())
    assert int(shown["tot-mem"]) > int(shown["multi-mem"]) > 200 * KIB
    client("DISCARD")
    client("CLIENT", "NO-EVICT", "off")
    client("MULTI")
    client("SET", "k", "x" * 60 * KIB)
    client("SET", "k", "x" * 60 * KIB)
    assert evicted(world, client) == [True]


def test_a_client_over_its_output_limit_does_not_cause_evictions(world: World) -> None:
    world.client()("CONFIG", "SET", "client-output-buffer-limit", "normal 102400 0 0")
    limited(world, 300)
    large, behind = world.client(), world.client()
    unfinished(large, 200)
    behind.session.send(b"x" * 150 * KIB)
    world.server.client_eviction.touched.add(behind.session)
    assert evicted(world, large, behind) == [False, True]


def test_client_list_shows_no_client_above_the_limit(world: World) -> None:
    limited(world, 100)
    client, observer = world.client(), world.client()
    client("CLIENT", "SETNAME", "large")
    client("SET", "k", "x" * (60 * KIB))
    client.send(b"GET k\r\nGET k\r\n")
    assert "name=large" not in observer("CLIENT", "LIST")
    assert client.is_dropped


def test_a_client_is_evicted_before_the_next_one_in_the_turn_runs(world: World) -> None:
    limited(world, 300)
    greedy, witness = world.client(), world.client()
    witness("SET", "k", "x" * 100 * KIB)
    greedy("CLIENT", "SETNAME", "greedy")
    world.server.receive_all([(greedy.session, b"GET k\r\n" * 4), (witness.session, b"CLIENT LIST\r\n")])
    assert "name=greedy" not in witness.received()[0]


def test_replies_of_later_turns_count_too(world: World) -> None:
    """A client beyond its credit runs one command a turn, whether it sends more or not."""
    limited(world, 3000)
    greedy = world.client()
    world.client()("SET", "k", "x" * 200 * KIB)
    greedy.send(b"GET k\r\n" * 20)
    for _ in range(20):
        world.pass_time(1)
        if evicted(world, greedy)[0]:
            break
    assert greedy.is_dropped
    assert greedy.session.out_bytes < 3300 * KIB


def estimated_and_allocated_output() -> dict[int, tuple[int, int]]:
    measure, found = heap_meter(), {}
    assert measure is not None
    for size in (20, 100, 470, 485, 600, 5000):
        session = World().client().session
        gc.collect()
        before = measure()
        session.out.extend(b"%0*d" % (size - number % 16, number) for number in range(10_000_000 // size))
        used = measure() - before
        session.out_bytes = sum(map(len, session.out))
        found[size] = output_bytes(session), used
    return found


@pytest.mark.slow
@pytest.mark.skipif(heap_meter() is None, reason="needs the allocators' reports")
def test_the_output_estimate_matches_the_allocator() -> None:
    for size, (estimate, used) in in_fresh_process(estimated_and_allocated_output).items():
        assert estimate == pytest.approx(used, rel=0.01), f"replies of {size} bytes"
