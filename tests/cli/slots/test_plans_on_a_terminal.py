"""On a terminal, a plan is short and names nodes by address."""

from __future__ import annotations

import re

import pytest

from tests.cli.conftest import SHOAL_SERVER, ask, node_id, port_of, shoal, shoal_command
from tests.cli.terminals import on_terminal

pytestmark = pytest.mark.processes

NODE_ID = re.compile(r"[0-9a-f]{8}")


@pytest.fixture
def server_program():
    return SHOAL_SERVER


def test_a_reshard_of_one_slot_fills_at_most_six_rows(cluster):
    first, second, third = cluster
    ask(third, "SET", "greeting", "hello")
    for source, target, options in ((third, second, []), (second, first, ["--yes"])):
        command = shoal_command("reshard", first, "--ranges", 12714, "--to", port_of(target), *options)
        screen = on_terminal(command, {"[y/N]": "y"})
        assert screen.status == 0 and screen.rows <= 6, screen
        assert screen.lines[0] == f"Move slot 12714 from {source} to {target}: 1 key"
        assert screen.lines[-1].startswith("[OK] Moved 1 slot with 1 key")
    assert ask(first, "GET", "greeting") == "hello"


def test_a_reshard_without_options_lists_the_primaries_before_it_asks(cluster):
    first, second, third = cluster
    answers = {"How many": "2", "port or address": port_of(first), "or all": "all", "[y/N]": ""}
    status, lines = on_terminal(shoal_command("reshard", first), answers)
    assert [line.split()[0] for line in lines[:4]] == ["primary", *cluster]
    assert set(lines[7:9]) == {  # in the order in which the seed has met the sources
        f"Move slot 5461 from {second} to {first}: 0 keys",
        f"Move slot 10923 from {third} to {first}: 0 keys",
    }
    assert status == 1 and "Not confirmed" in lines[-1]


def test_a_problem_is_still_shown_before_the_plan(cluster):
    first, second, _ = cluster
    ask(second, "CLUSTER SETSLOT", 7, "IMPORTING", node_id(first))
    status, lines = on_terminal(shoal_command("fix", first), {"[y/N]": "y"})
    assert status == 0 and "[WARNING] The following slots are open: [7]." in lines
    assert not NODE_ID.search("\n".join(lines)), lines
    assert on_terminal(shoal_command("fix", first)).lines == ["[OK] Nothing to repair."]


def test_create_rebalance_and_del_node_name_nodes_by_address(nodes):
    first, second, third = addresses = nodes.start(3)
    created = on_terminal(shoal_command("create", *addresses), {"[y/N]": "y"})
    assert created.lines[1].split() == [first, "0-5460", "-"]
    assert created.lines[-1] == "[OK] The cluster serves, with 3 nodes."

    rebalanced = on_terminal(shoal_command("rebalance", first, "--weight", f"{first}=2"))
    assert sorted(re.findall(r"Move slots \d+-\d+ from (\S+)", "\n".join(rebalanced.lines))) == [
        second,
        third,
    ]

    assert [first, "5461", "->", "8192"] in [line.split() for line in rebalanced.lines]

    removed = on_terminal(shoal_command("del-node", first, node_id(third)), {"[y/N]": "y"})
    assert removed.lines[-1] == f"[OK] Removed node {third}."
    for screen in (created, rebalanced, removed):
        assert screen.status == 0 and screen.rows <= 12, screen
        assert not NODE_ID.search("\n".join(screen.lines)), screen


def test_a_pipe_and_the_spelling_of_redis_cli_keep_its_text(cluster):
    first, second, _ = cluster
    arguments = ("reshard", first, "--to", second, "--ranges", 0)
    piped = shoal(*arguments, input="y\n")
    assert piped.status == 1 and "(type 'yes' to accept): " in piped.err
    typed = on_terminal(shoal_command("cli", "--cluster", *arguments), {"(type 'yes' to accept): ": "y"})
    assert typed.status == 0
    for lines in (piped.lines, typed.lines):
        assert {"[OK] All 16384 slots covered.", f"    Moving slots [0] from {node_id(first)}"} < set(lines)
