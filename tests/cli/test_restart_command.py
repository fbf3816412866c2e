"""The user's command in a rolling restart gets each node's name or address as text."""

from __future__ import annotations

import pytest

from shoal.cli.errors import CliError
from shoal.cli.network.addresses import Address
from shoal.cli.rolling.restarters import CommandRestarter
from shoal.cli.topology.views import LiveNode, NodeEntry, Topology
from tests.cli.conftest import shoal


def view_of(*names: str, host: str = "10.0.0.1") -> Topology:
    nodes = []
    for number, name in enumerate(names):
        entry = NodeEntry(str(number) * 40, host, 7000 + number, 0, frozenset(), None, 0, True, hostname=name)
        nodes.append(LiveNode(entry, entry.address, 0, (entry,)))
    return Topology(Address(host, 7000), tuple(nodes))


@pytest.mark.parametrize(
    ("command", "view", "expected"),
    [
        ("echo", view_of("node-0", "node-1"), "echo node-0"),
        ("echo", view_of("node-0", ""), "echo 10.0.0.1:7000"),
        ("echo", view_of("shared", "shared"), "echo 10.0.0.1:7000"),
        ("echo", view_of("", host="::1"), "echo '[::1]:7000'"),
        ("echo {host} 'shoal@{port} now'", view_of("", ""), "echo 10.0.0.1 'shoal@7000 now'"),
        ("echo ${name} {{name}} {id}", view_of("a"), f"echo '${{name}}' '{{{{name}}}}' {'0' * 40}"),
    ],
)
async def test_a_node_fills_the_placeholders_or_else_is_the_last_argument(command, view, expected):
    restarter = CommandRestarter(command)
    await restarter.prepare(view)
    assert restarter.describe(view.nodes[0]) == f"{view.seed}: {expected}"


@pytest.mark.parametrize(
    ("command", "view", "reason"),
    [
        (" ", view_of("a"), "is empty"),
        ("echo 'a", view_of("a"), "no closing quotation"),
        ("echo {name} && echo", view_of("a"), "no shell runs"),
        ("echo {node}", view_of("a"), "unknown placeholder"),
        ("echo {name}", view_of(""), "announces no host name"),
        ("echo {host}", view_of("a", "b"), "the same for"),
        ("no-such-program", view_of("a"), "there is no program"),
        *(("echo", view_of(name), "not safe") for name in ("--all", "a;b", "$(b)", "a'", "../a", "a\n")),
    ],
)
async def test_a_command_that_may_do_something_else_is_refused(command, view, reason):
    with pytest.raises(CliError, match=reason):
        await CommandRestarter(command).prepare(view)


async def test_a_failed_command_shows_the_end_of_its_output():
    view = view_of("node-0")
    restarter = CommandRestarter("""sh -c 'echo "no service $0" >&2; exit 3'""")
    await restarter.prepare(view)
    with pytest.raises(CliError, match="node-0 ended with status 3") as failure:
        await restarter.restart(view.nodes[0])
    assert failure.value.details == ["no service node-0"]


@pytest.mark.parametrize(
    ("arguments", "reason"),
    [
        ((), "give one node, or --all"),
        ((1, "--command", "echo"), "need --all"),
        ((1, "--dry-run"), "need --all"),
        (("--all", "--command", "echo", "--dir", "folder"), "need no --command"),
        ((1, "--all"), "add a command"),
    ],
)
def test_options_that_do_not_go_together_are_refused(arguments, reason):
    refusal = shoal("restart", *arguments)
    assert (refusal.status, reason in refusal.err) == (1, True)
