"""Every command names a node in the same ways."""

from __future__ import annotations

import pytest

from shoal.cli.arguments import build_parser
from shoal.cli.network.addresses import LOCAL_HOST, Address
from shoal.cli.running import parse_arguments
from tests.cli.runs import OF_RUNS

PARSER = build_parser()
WITHOUT_A_NODE = {"check-rdb", "check-aof", "completion", "help", "version", "torture", "ls"}
COMMANDS = sorted(PARSER._known.keys() - WITHOUT_A_NODE - (OF_RUNS - {"partition"}))
LINES = {
    "add-node": "7006 {}", "why": "cluster {}", "del-node": "{} 7006", "set-timeout": "{} 1000",
    "backup": "{} folder", "restore": "{} folder", "call": "{} SET -p 1", "cli": "{} SET -p 1",
    "import": "{} --from 6379", "up": "{} -- --maxmemory 1mb", "failover": "{} 7006", "compare": "{} 7006",
}  # fmt: skip


def parse(line: str):
    return parse_arguments(PARSER, line.split())


def named_node(command: str, spelling: str) -> Address:
    options = vars(parse(f"{command} {LINES.get(command, '{}').format(spelling)}"))
    assert options.get("argv", ["SET", "-p", "1"]) == ["SET", "-p", "1"]
    for name in ("seeds", "addresses", "node", "nodes"):
        if found := options.get(name):
            return found if isinstance(found, Address) else found[0]
    return Address(options.get("host") or LOCAL_HOST, options["port"])


@pytest.mark.parametrize("command", COMMANDS)
def test_every_command_takes_every_spelling(command):
    spellings = ["7123", "127.0.0.1:7123", "-p 7123", "-p 7123 -a secret -h 127.0.0.1"]
    if command != "dashboard":
        spellings += ["--port 7123", "--port=7123", "--host 127.0.0.1 --port 7123"]
    assert {each: named_node(command, each) for each in spellings} == dict.fromkeys(
        spellings, Address(LOCAL_HOST, 7123)
    )


def test_a_host_alone_has_the_port_of_redis():
    assert parse("info -h db.example").seeds == (Address("db.example", 6379),)
    assert parse("info -h ::1 -p 7000").seeds == (Address("::1", 7000),)


def test_the_dashboard_keeps_its_own_host_and_port():
    options = parse("dashboard --port 9000 --host 0.0.0.0 -p 7001")
    assert (options.host, options.port, options.seeds) == ("0.0.0.0", 9000, (Address(LOCAL_HOST, 7001),))


def test_why_takes_the_named_node_as_its_subject():
    assert parse("why -p 7001").subject == "127.0.0.1:7001"


@pytest.mark.parametrize("line", ["why", "why --json -a secret"])
def test_why_alone_is_about_the_local_cluster(line):
    assert (parse(line).subject, parse(line).seeds) == ("cluster", ())


def test_keys_of_a_script_are_not_addresses():
    assert parse("cli --eval script.lua user:1000 7000").argv == ["user:1000", "7000"]


@pytest.mark.parametrize("line", ["check -h", "check -h --json", "kill -h 7001", "up -h", "down 7000 -h"])
def test_h_without_a_host_is_help(line, capsys):
    with pytest.raises(SystemExit) as ended:
        parse(line)
    assert ended.value.code == 0
    assert "examples:" in capsys.readouterr().out


@pytest.mark.parametrize(
    "line",
    ["fix 7000 -p 7001", "call -p 7000 7001 PING", "down 7000 --port 7001", "del-node -p 7000", "info -p x"],
)
def test_an_unclear_address_is_refused(line):
    with pytest.raises(SystemExit) as ended:
        parse(line)
    assert ended.value.code == 2


@pytest.mark.parametrize(
    ("line", "meant"),
    [
        ("start", "up"),
        ("dash", "dashboard"),
        ("migrate", "reshard"),
        ("move", "reshard"),
        ("create 7000 --force", "--yes"),
        ("info --rest", None),
        ("xyz", None),
        ("info --prot 1", "--port"),
        ("info --port", None),
    ],
)
def test_only_a_likely_word_is_suggested(line, meant, capsys):
    with pytest.raises(SystemExit):
        parse(line)
    assert capsys.readouterr().err.partition("did you mean ")[2] == (f"{meant}?\n" if meant else "")


@pytest.mark.parametrize(
    ("line", "usual"),
    [
        ("--json status 7100", "status 7100 --json"),
        ("--json call 7100 PING", "call --json 7100 PING"),
        ("up -d 7100", "up --detach --port 7100"),
        ("reshard -y --slo 5", "reshard --yes --slots 5"),
    ],
)
def test_other_spellings_of_an_option_mean_the_same(line, usual):
    assert parse(line) == parse(usual)


@pytest.mark.parametrize("option", ["--slot 100", "--slot=100", "--slots 100-200", "--slots 1,2"])
def test_the_number_of_a_slot_is_not_taken_for_an_amount(option, capsys):
    with pytest.raises(SystemExit):
        parse(f"reshard {option}")
    assert "use --ranges" in capsys.readouterr().err
