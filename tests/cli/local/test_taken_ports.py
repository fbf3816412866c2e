"""Ports that another program has: who refuses them, and when `shoal up` picks others."""

from __future__ import annotations

import io
import socket
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, redirect_stderr, redirect_stdout

import pytest

from shoal import Error, Server
from shoal.cli.local import choice, default_ports, selection, state
from shoal.cli.local.inventory import take_inventory
from shoal.cli.main import main
from shoal.cli.supervisor import port_probe
from shoal.cli.supervisor import ports as supervisor_ports
from tests.cli.conftest import shoal
from tests.support.ports import BUS_OFFSET, HOST, free_port, free_ports

pytestmark = pytest.mark.processes

STEP = 2
ONE_NODE = ("--primaries", 1, "--replicas", 0)


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


def up_in_terminal(*options: object) -> str:
    screen = Terminal()
    with pytest.MonkeyPatch.context() as patch, redirect_stdout(screen), redirect_stderr(screen):
        patch.setattr(sys, "stdin", Terminal())
        main(["up", "--detach", *map(str, options)])
    return screen.getvalue()


@pytest.fixture
def occupy() -> Iterator[Callable[..., None]]:
    """Listen on a port until the test ends."""

    def listen(port: int, host: str = HOST) -> None:
        try:
            family = socket.AF_INET6 if ":" in host else socket.AF_INET
            socket.create_server((host, 0), family=family).close()
        except OSError:
            pytest.skip(f"this machine lacks {host}")
        sockets.enter_context(socket.create_server((host, port), family=family))

    with ExitStack() as sockets:
        yield listen


@pytest.fixture
def defaults(tmp_path, monkeypatch) -> Iterator[dict[int, int]]:
    """Map the default ports to free ones that replace them. The real ones may be the developer's."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    first, second, *_ = free_ports(3 * STEP)  # with those to which they move
    monkeypatch.setattr(default_ports, "_SHIFTS", (STEP, 2 * STEP))
    monkeypatch.setattr(default_ports, "DEFAULT_PORT", second)
    for module in (choice, selection, state):
        monkeypatch.setattr(module, "FIRST_PORT", first)
        monkeypatch.setattr(module, "DEFAULT_PORT", second)
    yield {7000: first, 17000: first + BUS_OFFSET, 6379: second}
    for server in take_inventory().servers:
        shoal("down", "--delete", "--dir", server.directory)


@pytest.mark.smoke
@pytest.mark.parametrize("host", [HOST, "::1"])
def test_a_fixed_port_is_refused_if_localhost_may_lead_to_another_server(defaults, occupy, host):
    port = defaults[6379]
    occupy(port, host)
    refusal = f"port {port} on {host} cannot be used"
    with pytest.raises(Error, match=refusal), Server(port=port):
        pass
    assert refusal in up_in_terminal("--standalone", "--port", port)


@pytest.mark.smoke
def test_a_listener_is_found_even_if_the_system_allows_the_bind(occupy, monkeypatch):
    port = free_port()
    monkeypatch.setattr(port_probe, "_bind", lambda host, port: host)  # as on macOS beside a wildcard
    assert port_probe.find_conflict(HOST, port) is None
    occupy(port)
    assert port_probe.find_conflict(HOST, port) == HOST


@pytest.mark.smoke
def test_a_server_on_an_unrelated_address_is_no_conflict(occupy):
    port = free_port()
    occupy(port, "127.0.0.2")
    assert port_probe.find_conflict(HOST, port) is None
    occupy(port)
    assert port_probe.find_conflict("127.0.0.3", port) is None


@pytest.mark.smoke
def test_a_port_from_the_system_is_skipped_if_it_is_taken_on_ipv6(occupy, monkeypatch):
    taken, free = free_ports(2)
    occupy(taken, "::1")
    offers = iter((taken, free))
    monkeypatch.setattr(supervisor_ports, "_hold_ephemeral_port", lambda cleanup: next(offers))
    assert supervisor_ports.reserve_port(ExitStack()) == free


@pytest.mark.parametrize(
    ("options", "taken", "moved"),
    [
        (ONE_NODE, 7000, 7000),
        (("--single-shard", "--replicas", 0), 17000, 7000),
        (("--plain", *ONE_NODE), 6379, 6379),
        (("--standalone",), 6379, 6379),
    ],
)
def test_a_new_server_moves_off_a_taken_default_and_is_found_there(defaults, occupy, options, taken, moved):
    occupy(defaults[taken])
    port = defaults[moved] + STEP
    screen = up_in_terminal(*options)
    assert f"Port {defaults[taken]} is in use" in screen
    assert f"{port}, also in later starts" in screen
    assert shoal("call", port, "SET", "key", "kept").status == 0
    (server,) = take_inventory().servers
    first = server.cluster.ports[0]
    if first == port:
        assert f"is on port {first}; give" in shoal("down", defaults[moved], "--delete").err
    for again in (options, ("--port", first)):
        assert shoal("down").status == 0
        assert "is ready" in up_in_terminal(*again)
        assert "kept" in shoal("call", port, "GET", "key").out
    assert shoal("down", first, "--delete").status == 0
    assert not take_inventory().servers


@pytest.mark.smoke
def test_scripts_and_explicit_plain_ports_get_the_error(defaults, occupy):
    port = defaults[6379]
    occupy(port)
    refusal = f"port {port} on {HOST} cannot be used"
    assert refusal in shoal("up", "--detach", "--standalone").err
    assert refusal in up_in_terminal("--standalone", "--ensure")
    assert refusal in up_in_terminal("--standalone", "--json")
    assert refusal in up_in_terminal(*ONE_NODE, "--plain-port", port)
    assert refusal in up_in_terminal(*ONE_NODE, "--plain", "--", "--cluster-plain-port", port)


def test_an_existing_server_does_not_move(defaults, occupy):
    assert "in use" not in up_in_terminal("--standalone")
    assert shoal("down").status == 0
    occupy(defaults[6379])
    assert "cannot be used" in up_in_terminal("--standalone")


def test_a_new_server_leaves_a_stopped_one_its_port(defaults, occupy, tmp_path):
    port = defaults[6379]
    state.save_state(tmp_path / "stopped", state.LocalCluster(HOST, (port + STEP,), 1, 0, standalone=True))
    occupy(port)
    assert "is ready" in up_in_terminal("--standalone", "--dir", tmp_path / "new")
    assert state.require_state(tmp_path / "new").ports[0] == port + 2 * STEP


@pytest.mark.parametrize(
    ("options", "remedy"), [(("--standalone",), "--port"), (("--plain", *ONE_NODE), "--plain-port")]
)
def test_a_script_must_name_the_port_of_a_server_that_has_moved(defaults, occupy, options, remedy):
    port = defaults[6379]
    occupy(port)
    assert "is ready" in up_in_terminal(*options)
    script = ("up", *options, "--detach", "--ensure")
    refused = shoal(*script)
    assert refused.status == 1
    assert f"add {remedy} {port + STEP}" in refused.err
    assert shoal(*script, remedy, port + STEP).status == 0
