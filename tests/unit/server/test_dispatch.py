"""Command lookup, the order of the gates, and handlers that fail."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from shoal.cluster.effects import Level, LogLine
from shoal.node.commands.registry import COMMANDS, PLUG_INS, command
from shoal.node.commands.spec import Flag
from shoal.node.resp.replies import CommandError, Reply, SetReply
from shoal.node.resp.writer import encode_command
from shoal.node.server.persistence.aof_state import AofMode
from shoal.node.server.state.command_entry import CommandEntry
from shoal.node.server.state.command_table import CommandTable
from shoal.node.server.state.session import CREDIT_BYTES, Session
from tests.unit.server.client import World


@pytest.fixture
def world():
    return World()


@pytest.fixture
def client(world):
    return world.client()


# --- command lookup ------------------------------------------------------------------------------------


def test_a_new_table_has_the_declared_entries_whatever_became_of_an_earlier_one(world):
    for entry in world.server.table.all_entries:
        entry.is_direct = not entry.is_direct
        entry.histogram_ns[0] += 1

    for entry in CommandTable(()).all_entries:
        declared = CommandEntry(entry.spec, entry.spec.handler)
        for name in set(CommandEntry.__slots__) - {"handler"}:
            assert getattr(entry, name) == getattr(declared, name), (entry.spec.name, name)


@pytest.mark.parametrize(
    ("argv", "error"),
    [
        (("NOSUCH",), "ERR unknown command 'NOSUCH'"),
        (("NOSUCH", "a", "b"), "ERR unknown command 'NOSUCH', with args beginning with: 'a' 'b' "),
        (("N" * 200,), f"ERR unknown command '{'N' * 128}'"),
        (("NOSUCH", "a" * 200), f"ERR unknown command 'NOSUCH', with args beginning with: '{'a' * 128}' "),
        (("GET",), "ERR wrong number of arguments for 'get' command"),
        (("get", "a", "b"), "ERR wrong number of arguments for 'get' command"),
        (("CONFIG",), "ERR wrong number of arguments for 'config' command"),
        (("CONFIG", "nosuch"), "ERR unknown subcommand 'nosuch'. Try CONFIG HELP."),
        (("CONFIG", "GET"), "ERR wrong number of arguments for 'config|get' command"),
    ],
)
def test_unknown_commands_and_wrong_arities_are_refused(client, argv, error):
    assert client(*argv) == error


@pytest.mark.slow
def test_names_are_case_insensitive_and_cached_spellings_are_bounded(world, client):
    known = len(world.server.dispatcher.entries)
    for number in range(2**13):
        letters = (c.upper() if number >> i & 1 else c for i, c in enumerate("pexpiretime.."[:11]))
        assert client("".join(letters), "k") == -2
    assert len(world.server.dispatcher.entries) <= max(known, 4 * len(COMMANDS)) + 1


# --- which gate refuses first --------------------------------------------------------------------------


def close_gates(world: World, *names: str) -> None:
    server = world.server
    for name in names:
        match name:
            case "memory":
                server.gates.is_out_of_memory = True
            case "loading":
                server.gates.loading = True


def test_name_and_arity_are_checked_before_authentication():
    client = World(requirepass="secret").client()
    assert client("NOSUCH").startswith("ERR unknown command")
    assert client("GET").startswith("ERR wrong number of arguments")
    assert client("GET", "k") == "NOAUTH Authentication required."
    assert client("AUTH", "wrong").startswith("WRONGPASS")
    assert client("AUTH", "secret") == "OK"
    assert client("GET", "k") is None


def test_auth_lifts_the_input_limits_for_the_rest_of_its_read():
    world = World(requirepass="secret")
    client = world.client()
    long_command = encode_command([b"MSET", *[b"%d" % (number // 2) for number in range(40)]])
    client.send(encode_command([b"AUTH", b"secret"]) + long_command + encode_command([b"GET", b"19"]))
    while world.server.wants_turn:
        world.pass_time(0)
    assert client.received() == ["OK", "OK", "19"]


def test_an_unauthenticated_client_is_closed_for_a_long_command():
    world = World(requirepass="secret")
    client = world.client()
    client.send(encode_command([b"PING"]) * 3 + b"*11\r\n")
    while world.server.wants_turn:
        world.pass_time(0)
    assert client.received() == [
        *["NOAUTH Authentication required."] * 3,
        "ERR Protocol error: unauthenticated multibulk length",
    ]
    assert client.session.closing


@pytest.mark.parametrize("failed_first", [False, True])
@pytest.mark.parametrize(
    ("argv", "error"), [([b"ECHO"] * 11, "multibulk length"), ([b"AUTH", bytes(16385)], "bulk length")]
)
def test_the_limits_before_login_hold_for_complete_commands(argv, error, failed_first):
    world = World(requirepass="secret")
    client = world.client()
    client.send(encode_command([b"AUTH", b"wrong"]) * failed_first + encode_command(argv))
    while world.server.wants_turn:
        world.pass_time(0)
    assert client.received()[failed_first:] == [f"ERR Protocol error: unauthenticated {error}"]


def test_the_password_comes_before_every_other_gate(world):
    world = World(requirepass="secret")
    close_gates(world, "memory", "loading")
    assert world.client()("SET", "k", 1) == "NOAUTH Authentication required."


def test_oom_precedes_loading_and_applies_only_to_denyoom_commands(world, client):
    client("SET", "k", 1)
    close_gates(world, "memory")
    refused = "OOM command not allowed when used memory > 'maxmemory'."
    assert client("SET", "k", 2) == refused
    assert client("DEL", "k") == 1
    assert client("GET", "k") is None
    close_gates(world, "loading")
    assert client("SET", "k", 2) == refused
    assert client("GET", "k") == "LOADING Redis is loading the dataset in memory"
    assert client("ECHO", "x") == "x"


def test_a_refused_command_aborts_the_transaction(world, client):
    client("MULTI")
    close_gates(world, "memory")
    assert client("SET", "k", 2).startswith("OOM ")
    world.server.gates.is_out_of_memory = False
    assert client("EXEC").startswith("EXECABORT ")


# --- handlers that fail --------------------------------------------------------------------------------


@pytest.fixture
def toys() -> Iterator[None]:
    """The commands of a faulty plug-in."""
    World()
    before, plug_ins = dict(COMMANDS), dict(PLUG_INS)

    def toy(name: str) -> object:
        return command(
            name,
            arity=-1,
            flags=Flag.FAST,
            group="generic",
            since="1.0.0",
            complexity="O(1)",
            summary="A toy.",
        )

    @toy("TOYFAIL")
    def fail(session: Session, *argv: bytes) -> Reply:
        raise RuntimeError("the toy broke")

    @toy("TOYREFUSE")
    def refuse(session: Session, *argv: bytes) -> Reply:
        raise CommandError("TOY says no")

    @toy("TOYODD")
    def odd(session: Session, *argv: bytes) -> Reply:
        return object()  # type: ignore[return-value]

    @toy("TOYNEST")
    def nest(session: Session, *argv: bytes) -> Reply:
        return [b"one", SetReply([object()])]  # type: ignore[list-item]

    yield
    COMMANDS.clear()
    COMMANDS.update(before)
    PLUG_INS.clear()
    PLUG_INS.update(plug_ins)


def test_servers_share_the_acl_catalog_until_the_commands_change(request: pytest.FixtureRequest) -> None:
    before = World().server.acl.catalog
    assert World().server.acl.catalog is before
    request.getfixturevalue("toys")
    assert World().server.acl.catalog.find(b"toyfail") and not before.find(b"toyfail")


def warnings_of(world: World) -> list[str]:
    return [e.text for e in world.server.effects if isinstance(e, LogLine) and e.level is Level.WARNING]


def test_a_handler_exception_is_logged_and_affects_only_its_command(toys):
    world = World()
    client, other = world.client(), world.client()
    error = "ERR internal error in 'toyfail' command, see the log"
    client.send(encode_command([b"TOYFAIL"]) + encode_command([b"PING"]))
    assert client.received() == [error, "PONG"]
    assert other("SET", "k", 1) == "OK"
    (warning,) = warnings_of(world)
    assert "Traceback" in warning
    assert "RuntimeError: the toy broke" in warning
    assert "cmdstat_toyfail:calls=1," in client("INFO", "commandstats")
    assert "failed_calls=1" in client("INFO", "commandstats")


def test_a_handler_exception_in_exec_fails_one_element(toys):
    client = World().client()
    client("MULTI")
    client("SET", "a", 1)
    client("TOYFAIL")
    client("SET", "b", 2)
    first, second, third = client("EXEC")
    assert (first, str(second), third) == ("OK", "ERR internal error in 'toyfail' command, see the log", "OK")
    assert client("MGET", "a", "b") == ["1", "2"]


def test_a_command_error_is_not_logged(toys):
    world = World()
    assert world.client()("TOYREFUSE") == "TOY says no"
    assert warnings_of(world) == []


@pytest.mark.slow
@pytest.mark.parametrize("name", ["TOYODD", "TOYNEST"])
@pytest.mark.parametrize("resp", [2, 3])
def test_an_unencodable_reply_becomes_a_single_error(toys, name, resp):
    client = World().client()
    client("HELLO", resp)
    assert client(name).startswith("ERR internal error: a reply that cannot be encoded")
    assert client("PING") == "PONG"


# --- HTTP requests -------------------------------------------------------------------------------------


@pytest.mark.parametrize("line", [b"POST / HTTP/1.1\r\n", b"Host: localhost\r\n", b"post\r\n", b"hOsT:\r\n"])
def test_an_http_request_closes_the_connection_and_runs_nothing(world, client, line):
    client.send(line + b"SET forged 1\r\n")
    assert client.received() == []
    assert client.is_dropped
    assert "possible attack" in warnings_of(world)[0]
    client.send(b"SET forged 1\r\n")
    assert world.client()("EXISTS", "forged") == 0


def test_host_without_a_colon_is_an_unknown_command(client):
    assert client("HOST").startswith("ERR unknown command 'HOST'")
    assert not client.is_dropped


# --- replies that pile up ------------------------------------------------------------------------------


@pytest.mark.parametrize("state", ["plain", "paused", "not plain", "watched by MONITOR"])
def test_commands_wait_once_a_client_exceeds_its_output_credit(world, client, state):
    client("SET", "big", "x" * (CREDIT_BYTES // 4))
    if state == "paused":
        world.client()("CLIENT", "PAUSE", 100_000, "WRITE")
    elif state == "watched by MONITOR":
        world.client()("MONITOR")
    elif state == "not plain":
        client("CLIENT", "NO-TOUCH", "ON")
    client.send(encode_command([b"GET", b"big"]) * 20)
    assert client.session.out_bytes <= 2 * CREDIT_BYTES
    answers = len(client.received())
    while world.server.wants_turn:
        world.pass_time(0)
        answers += len(client.received())
    assert answers == 20


def test_input_that_arrives_meanwhile_runs_in_order(world, client):
    client("SET", "big", "x" * CREDIT_BYTES)
    client.send(encode_command([b"GET", b"big"]) * 2 + encode_command([b"GET", b"big"])[:9])
    client.send(encode_command([b"GET", b"big"])[9:] + encode_command([b"INCR", b"n"]))
    client.send(encode_command([b"INCR", b"n"]))
    replies = client.received()
    while world.server.wants_turn:
        world.pass_time(0)
        replies += client.received()
    assert replies[-2:] == [1, 2]
    assert len(replies) == 5


def test_writes_are_propagated_while_there_is_a_backlog_or_an_aof(world: World) -> None:
    server, client = world.server, world.client()
    keyspace, history, aof = server.keyspace, server.replication.history, server.aof
    assert not keyspace.is_propagating
    client.send(encode_command((b"PSYNC", b"?", b"-1")))
    assert history.backlog is not None and keyspace.is_propagating
    aof.record(AofMode.ON, recording=True)
    history.restart("b" * 40)
    assert keyspace.is_propagating
    aof.suspend()
    assert not keyspace.is_propagating
    history.adopt("c" * 40, 7)
    history.keep_backlog(1 << 16)
    assert keyspace.is_propagating
