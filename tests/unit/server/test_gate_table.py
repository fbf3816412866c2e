"""One declaration closes commands, transactions and scripts. `SHOAL_PURE=1` runs this on the other build."""

from __future__ import annotations

import pytest

from shoal.node.commands.spec import Flag
from shoal.node.implementation import IS_COMPILED
from shoal.node.resp.writer import encode_command
from shoal.node.server import server as server_module
from shoal.node.server.gate_checks import GateChecks
from shoal.node.server.gate_table import ALL, GATES, WRITES, having
from shoal.node.server.state.gates import Gate
from shoal.node.server.state.session import ClientConditions
from tests.unit.server.client import Client, World

FROZEN = "FROZEN Writes are off."
FREEZE = Gate("freeze", WRITES, FROZEN, when=lambda g: g.config.hz == 7)
ABORTED = "EXECABORT Transaction discarded because of"


@pytest.fixture
def client_of(monkeypatch):
    """Returns a client of a new server that has these gates."""

    def client_of(*gates: Gate) -> Client:
        monkeypatch.setattr(server_module, "GATES", gates)
        return World().client()

    return client_of


def pipeline(client: Client, lines: str) -> list[object]:
    client.send(b"".join(encode_command(line.encode().split()) for line in lines.split(";")))
    return client.received()


def test_a_new_gate_closes_commands(client_of):
    client = client_of(*GATES, FREEZE)
    replies = pipeline(client, "SET k 1; CONFIG SET hz 7; SET k 2; GET k; CONFIG SET hz 10; INCR k")
    assert replies == ["OK", "OK", FROZEN, "1", "OK", 2]


@pytest.mark.parametrize("at_once", [True, False])
def test_a_new_gate_closes_queued_commands(client_of, at_once):
    client, lines = client_of(*GATES, FREEZE), "MULTI; GET k; SET k 1; EXEC; MULTI; GET k; EXEC"
    client("CONFIG", "SET", "hz", 7)
    replies = pipeline(client, lines) if at_once else [client(*line.split()) for line in lines.split(";")]
    assert replies == ["OK", "QUEUED", FROZEN, f"{ABORTED} previous errors.", "OK", "QUEUED", [None]]


@pytest.mark.parametrize("closes", [WRITES, lambda command: command.spec.name == "SET"])
def test_a_new_gate_closes_between_multi_and_exec(client_of, closes):
    client = client_of(*GATES, FREEZE._replace(closes=closes))
    assert pipeline(client, "MULTI; GET k; SET k 1") == ["OK", "QUEUED", "QUEUED"]
    client.server.config.hz = 7
    assert pipeline(client, "EXEC; GET k") == [f"{ABORTED}: {FROZEN}", None]


def test_a_new_gate_closes_scripts_and_their_commands(client_of):
    client = client_of(*GATES, FREEZE)
    write = "return redis.call('INCR', 'k')"
    scripts = [write, f"#!lua\n{write}", "return redis.call('GET', 'k')"]
    digests = [client("SCRIPT", "LOAD", script) for script in scripts]
    assert [client("EVALSHA", digest, 0) for digest in digests] == [1, 2, "2"]
    client("CONFIG", "SET", "hz", 7)
    in_call, at_start, read = [client("EVALSHA", digest, 0) for digest in digests]
    assert in_call.startswith(f"{FROZEN} script: {digests[0]}")
    assert (at_start, read) == (FROZEN, "2")


def test_a_new_gate_closes_a_command_of_a_script_that_may_start(client_of):
    client = client_of(*GATES, Gate("no reads", lambda command: command.spec.name == "GET", "ERR No."))
    digest = client("SCRIPT", "LOAD", "return {redis.call('INCR', 'k'), redis.pcall('GET', 'k')['err']}")
    assert [client("EVALSHA", digest, 0) for _ in range(2)] == [[1, "ERR No."], [2, "ERR No."]]


def test_a_new_gate_closes_for_one_client(client_of):
    client = client_of(*GATES, Gate("tracking", WRITES, FROZEN, client=lambda c: c.tracker))
    other = Client(client.server, "127.0.0.1:50001")
    assert pipeline(client, "INCR k; CLIENT TRACKING ON; INCR k") == [1, "OK", FROZEN]
    assert other("INCR", "k") == 2
    assert pipeline(client, "CLIENT TRACKING OFF; INCR k") == ["OK", 3]


@pytest.mark.skipif(not IS_COMPILED, reason="needs the compiled dispatcher")
def test_a_whole_transaction_stays_compiled_in_durable_mode(monkeypatch):
    client = World().client()
    client.server.gates.is_durable = True
    monkeypatch.delattr(GateChecks, "check")
    assert pipeline(client, "MULTI; INCR k; EXEC") == ["OK", "QUEUED", [1]]


def test_a_rule_must_say_what_happens_in_scripts(client_of):
    with pytest.raises(TypeError, match="no error for scripts"):
        client_of(Gate("pause", having(Flag.WRITE), GateChecks.hold_for_pause))


def test_an_error_with_a_stray_brace_stops_the_start(client_of):
    with pytest.raises(KeyError, match="tag"):
        client_of(Gate("tags", WRITES, "ERR Use a {tag}.", when=lambda g: g.loading))


def test_every_condition_of_a_client_is_watched():
    declared = {name: value for name, value in vars(ClientConditions).items() if not name.startswith("_")}
    assert all(isinstance(value, property) and value.fset for value in declared.values())
    assert set(ClientConditions.__annotations__) == {"must_authenticate", "restricted"}


@pytest.mark.slow
@pytest.mark.parametrize("gate", [gate for gate in GATES if not gate.is_compiled], ids=lambda gate: gate.name)
def test_a_closed_gate_stops_exactly_the_commands_that_it_names(client_of, gate):
    """The second gate keeps Python from running anything. Compiled code ignores it."""
    closed = Gate(gate.name, gate.closes, "CLOSED")
    server = client_of(closed, Gate("the rest", ALL, "PASSED", is_compiled=True)).server
    for entry in server.table.all_entries:
        client, argv = Client(server, "127.0.0.1:50000"), entry.spec.name.split("|")
        client.send(encode_command([word.encode() for word in argv + ["x"] * (entry.min_args - len(argv))]))
        assert (client.received() == ["CLOSED"]) is bool(gate.closes(entry)), argv
