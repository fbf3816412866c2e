"""Which connections are rejected, and which clients are closed."""

import pytest

from shoal.node.resp.writer import encode_command
from shoal.node.server.clients.client_limits import MAX_UNSENT_BYTES, PROTECTED, TOO_MANY_CLIENTS
from shoal.node.server.config.directive_syntax import BufferLimit
from shoal.node.server.state.effects import CloseSession
from shoal.node.server.state.session import Session
from tests.unit.server.client import World

NO_LIMIT = BufferLimit(0, 0, 0)


def take_closed(world: World) -> list[Session]:
    closed = [effect.session for effect in world.server.effects if isinstance(effect, CloseSession)]
    world.server.effects.clear()
    return closed


def test_connections_beyond_maxclients_are_rejected_and_counted() -> None:
    world = World(maxclients=2)
    client = world.client()
    assert world.server.client_limits.refusal("127.0.0.1:1") is None
    world.client()
    assert world.server.client_limits.refusal("127.0.0.1:1") == TOO_MANY_CLIENTS
    assert "rejected_connections:1\r\n" in client("INFO", "stats")


def test_protected_mode_admits_only_local_clients_without_a_password() -> None:
    server = World().server
    assert server.client_limits.refusal("10.1.2.3:1") == PROTECTED
    assert [server.client_limits.refusal(local) for local in ("127.0.0.9:1", "[::1]:1", "shoal.sock:0")] == [
        None
    ] * 3
    assert World(requirepass="secret").server.client_limits.refusal("10.1.2.3:1") is None
    assert World(protected_mode=False).server.client_limits.refusal("10.1.2.3:1") is None


def test_idle_clients_are_closed_except_monitors() -> None:
    world = World(timeout=10)
    idle, busy, watcher = world.client(), world.client(), world.client()
    watcher("MONITOR")
    world.pass_time(6000)
    busy("PING")
    world.pass_time(6000)
    assert take_closed(world) == [idle.session]


def test_hard_and_soft_output_limits_close_a_client_that_does_not_read() -> None:
    world = World(client_output_buffer_limit={"normal": BufferLimit(1000, 100, 3), "pubsub": NO_LIMIT})
    world.pass_time(1000)
    hard, soft, brief = world.client(), world.client(), world.client()
    for client, size in ((hard, 2000), (soft, 200), (brief, 200)):
        client.session.send(b"x" * size)
    assert take_closed(world) == [hard.session]
    world.server.disconnect(hard.session)
    world.pass_time(1000)
    brief.session.out_bytes = 0
    world.pass_time(1000)
    brief.session.out_bytes = 200
    world.pass_time(900)
    assert take_closed(world) == []
    world.pass_time(1000)
    assert take_closed(world) == [soft.session]


def test_the_hard_limit_interrupts_a_pipeline_but_not_a_transaction() -> None:
    world = World(client_output_buffer_limit={"normal": BufferLimit(100_000, 0, 0), "pubsub": NO_LIMIT})
    client, other = world.client(), world.client()
    client("SET", "big", "x" * 30_000)
    client.send(b"GET big\r\nINCR before\r\n" * 3 + b"GET big\r\nINCR after\r\n" * 3)
    assert client.is_dropped
    assert other("MGET", "before", "after") == ["3", None]
    other("MULTI")
    for _ in range(4):
        other("GET", "big")
    other("INCR", "after")
    other.send(b"EXEC\r\n")
    assert other.is_dropped
    assert world.client()("GET", "after") == "1"


@pytest.mark.slow
def test_without_a_limit_a_client_is_throttled_until_it_reads() -> None:
    world = World()
    client = world.client()
    client("SET", "big", "x" * (1 << 20))
    for _ in range(100):
        client.send(b"GET big\r\n")
        world.pass_time(1)
    assert MAX_UNSENT_BYTES < client.session.out_bytes < MAX_UNSENT_BYTES + (2 << 20)
    answers = len(client.received())
    while client.session.has_input:
        world.server.run_pending(client.session)
        answers += len(client.received())
    assert answers == 100


@pytest.mark.parametrize(
    ("directive", "limit"), [("client-output-buffer-limit", "normal 50mb 0 0"), ("maxmemory-clients", "50mb")]
)
def test_with_a_limit_replies_pile_up_until_it_is_reached(directive: str, limit: str) -> None:
    world = World()
    client = world.client()
    assert world.client()("CONFIG", "SET", directive, limit) == "OK"
    client("SET", "big", "x" * (1 << 20))
    for _ in range(45):
        client.send(b"GET big\r\n")
        world.server.client_eviction.enforce()
    assert client.session.out_bytes > 45 << 20
    for _ in range(10):
        client.send(b"GET big\r\n")
        world.server.client_eviction.touched.add(client.session)
        world.server.client_eviction.enforce()
    assert client.is_dropped


@pytest.mark.parametrize("command", ["SRANDMEMBER set", "HRANDFIELD hash", "ZRANDMEMBER sorted"])
def test_a_reply_above_the_hard_limit_is_not_built(command: str) -> None:
    world = World(client_output_buffer_limit={"normal": BufferLimit(100_000, 0, 0), "pubsub": NO_LIMIT})
    client = world.client()
    client("SADD", "set", "a")
    client("HSET", "hash", "a", "b")
    client("ZADD", "sorted", 1, "a")
    assert len(client(*command.split(), -1000)) == 1000
    client.send(command.encode() + b" -999999999\r\n")
    assert client.is_dropped


def test_a_new_proto_max_bulk_len_applies_to_connected_clients() -> None:
    client = World().client()
    client("CONFIG", "SET", "proto-max-bulk-len", "1mb")
    client.server.receive(client.session, b"*2\r\n$3\r\nGET\r\n$1048577\r\n")
    assert client.received() == ["ERR Protocol error: invalid bulk length"]


def test_a_client_killed_earlier_in_the_turn_runs_nothing() -> None:
    world = World()
    killer, victim = world.client(), world.client("127.0.0.1:7")
    killing = encode_command([b"CLIENT", b"KILL", b"ADDR", b"127.0.0.1:7"])
    writing = encode_command([b"SET", b"key", b"value"])
    world.server.receive_all([(killer.session, killing), (victim.session, writing)])
    assert killer.received() == [1]
    assert victim.received() == []
    assert killer("GET", "key") is None


def test_input_of_a_blocked_client_is_reported_to_the_runtime() -> None:
    world = World()
    client = world.client()
    client.send(b"BLPOP list 0\r\n")
    assert world.server.client_limits.deferred == []
    client.send(b"PING\r\n")
    assert world.server.client_limits.deferred == [client.session]
