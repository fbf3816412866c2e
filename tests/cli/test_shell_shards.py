"""Without an address, `shoal cli` sees the keys of all primaries of the local cluster."""

from __future__ import annotations

import io
import subprocess
from itertools import islice

import pytest

from shoal.cli.main import main
from shoal.cli.network.addresses import Address
from shoal.cli.network.blocking import BlockingClient
from shoal.cli.shell.analysis import watch_statistics
from tests.cli.conftest import ask, eventually, node_id, shoal, shoal_process
from tests.support.patience import DEADLINE_SECONDS
from tests.support.peers import REDIS8_CLI, needs
from tests.support.ports import HOST

pytestmark = pytest.mark.processes

KEYS = {f"key:{number}" for number in range(200)}


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    """The addresses of two primaries, and then of their replicas."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("XDG_STATE_HOME", str(tmp_path_factory.mktemp("state")))
        started = shoal_process("up", "--detach", "--port", 0, "--primaries", 2, "--json")
        try:
            found = sorted(started.document["nodes"], key=lambda node: (node["role"], node["slots"]))
            yield [node["address"] for node in found]
        finally:
            shoal("down")


@pytest.fixture
def cli(nodes, capsysbinary, monkeypatch):
    def run(*arguments: object, input: str = "", status: int = 0) -> list[str]:
        monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(input.encode())))
        assert main(["cli", *map(str, arguments)]) == status
        out, err = capsysbinary.readouterr()
        return (out + err).decode().splitlines()

    run("FLUSHALL")
    run(input="".join(f"SET {key} 1\n" for key in KEYS))
    return run


@pytest.mark.smoke
def test_keys_are_listed_counted_and_flushed_on_all_primaries(cli, nodes):
    assert sorted(cli("KEYS", "*")) == sorted(cli("--scan")) == sorted(KEYS)
    assert cli("dbsize") == ["200"]
    assert "Sampled 200 keys in the keyspace!" in cli("--bigkeys")
    assert 0 < int(cli(nodes[0], "DBSIZE")[0]) < 200
    assert cli(input="FLUSHDB\nDBSIZE\nSET a 1\nRANDOMKEY\nKEYS\n")[:5] == [
        *("OK", "0", "OK", "a"),
        "ERR wrong number of arguments for 'keys' command",
    ]


def test_commands_about_all_keys_are_refused_while_a_slot_is_open(cli, nodes):
    ask(nodes[0], "CLUSTER", "SETSLOT", 0, "MIGRATING", node_id(nodes[1]))
    try:
        for command in ("FLUSHALL", "DBSIZE", "--scan"):
            assert "a slot is moving" in cli(command, status=1)[0]
        assert cli("SCRIPT", "FLUSH") == ["OK"]
    finally:
        ask(nodes[0], "CLUSTER", "SETSLOT", 0, "STABLE")
    assert cli("DBSIZE") == ["200"]


def test_mset_is_not_split(cli):
    refusal, *_, note = cli("MSET", "a", 1, "b", 2)
    assert refusal.startswith("CROSSSLOT") and "hash tag" in note
    assert cli("EXISTS", "a", "b") == ["0"]


def test_a_cursor_leads_through_all_primaries(cli):
    cursor, *found = cli("SCAN", 0, "COUNT", 30)
    assert cursor != "0"
    while cursor != "0":
        cursor, *keys = cli("SCAN", cursor, "COUNT", 30)
        found += keys
    assert set(found) - {""} == KEYS


def test_a_transaction_stays_on_its_node(cli):
    replies = cli(input="MULTI\nDBSIZE\nEXEC\nDBSIZE\n")
    assert replies[:2] == ["OK", "QUEUED"] and int(replies[2]) < int(replies[3]) == 200


def test_scripts_and_functions_are_loaded_everywhere(cli, nodes):
    (sha,) = cli("SCRIPT", "LOAD", "return 1")
    cli("FUNCTION", "LOAD", "#!lua name=mine\nredis.register_function('one', function() return 1 end)")
    assert cli(input="".join(f"EVALSHA {sha} 1 {key}\nFCALL one 1 {key}\n" for key in "ab")) == ["1"] * 4
    cli(nodes[1], input="SCRIPT FLUSH\nFUNCTION FLUSH\n")
    assert cli("SCRIPT", "EXISTS", sha) == ["0"]
    assert cli("FUNCTION", "DELETE", "mine")[0].endswith(f"(on {nodes[1]}; 1 of 2 primaries ran it)")


def test_call_flushes_although_replicas_refuse(cli):
    assert shoal("call", "FLUSHALL").status == 0
    assert cli("DBSIZE") == ["0"]


@needs(REDIS8_CLI)
@pytest.mark.parametrize("mode", ["--bigkeys", "--memkeys"])
def test_the_summary_of_big_keys_is_that_of_redis_cli(cli, nodes, mode):
    cli(input='RPUSH {b}list 1 2 3\nHSET "{b}\\xff" f v\nSET {b}long 0123456789abcdefghijklmnopqrstuvwxyz\n')
    arguments = ["-p", nodes[0].partition(":")[2], mode]
    real = subprocess.run([REDIS8_CLI, *arguments], capture_output=True, text=True, timeout=DEADLINE_SECONDS)
    summaries = [
        sorted(line for line in lines if not line.startswith("["))
        for lines in (cli(*arguments), real.stdout.splitlines())
    ]
    assert summaries[0] == summaries[1]


def test_statistics_add_up_the_primaries(cli, nodes):
    clients = [BlockingClient(Address(HOST, int(node.partition(":")[2]))) for node in nodes[:2]]
    _, header, first, second = islice(watch_statistics(clients, 0), 4)
    for client in clients:
        client.close()
    assert (header.split()[0], first.split()[0]) == ("keys", "200")
    assert "(+0)" in first and "(+0)" not in second


def test_the_standalone_of_shoal_up_is_found(tmp_path, monkeypatch, capsysbinary):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    assert shoal_process("up", "--standalone", "--detach", "--port", 0).status == 0
    try:
        assert [main(["cli", "-n", "3", *command.split()]) for command in ("SET a 1", "KEYS *")] == [0, 0]
        assert capsysbinary.readouterr().out == b"OK\na\n"
        assert shoal("info", "--json").document["databases"] == {"3": 1}
    finally:
        shoal("down")


def test_a_missing_option_of_redis_cli_is_refused_by_name(capsys):
    with pytest.raises(SystemExit):
        main(["cli", "--rdb", "dump.rdb"])
    assert "redis-cli's --rdb is not supported; try shoal backup" in capsys.readouterr().err


def test_a_failover_is_followed_and_a_lost_shard_is_an_error(cli, nodes):
    """This comes last, because it leaves a shard down."""
    cursor = cli("SCAN", 0, "COUNT", 1)[0]
    successor = next(node for node in nodes[2:] if f":{ask(node, 'ROLE')[2]}" in nodes[0])
    eventually(lambda: ask(successor, "DBSIZE") == ask(nodes[0], "DBSIZE"), "the replica has the keys")
    ask(successor, "CLUSTER FAILOVER")
    eventually(lambda: ask(nodes[0], "ROLE")[0] == "slave", "the primary steps down")
    assert cli("DBSIZE") == ["200"]
    assert cli("SCAN", cursor)[0].startswith("ERR invalid cursor")

    assert [shoal("kill", node).status for node in (nodes[0], successor)] == [0, 0]
    left = ask(nodes[1], "DBSIZE")
    for command in ("FLUSHALL", "--scan"):
        assert "needs every shard" in cli(command, status=1)[0]
    assert ask(nodes[1], "DBSIZE") == left > 0
    assert shoal("call", "DBSIZE").status == 1
