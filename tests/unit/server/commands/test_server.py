"""MEMORY, MODULE, MONITOR, SHUTDOWN and TIME."""

from typing import Any

import pytest

from shoal.node.server.state.effects import Shutdown
from tests.unit.server.client import NOW_MS, World


def test_module_load_needs_permission_and_always_fails() -> None:
    client = World().client()
    for args in (["LOAD", "/x.so"], ["LOADEX", "/x.so", "CONFIG", "a", "b"], ["UNLOAD", "x"]):
        assert client("MODULE", *args).startswith("ERR MODULE command not allowed.")
    client = World(enable_module_command="local").client()
    assert (
        client("MODULE", "LOAD", "/x.so") == "ERR Error loading the extension. Please check the server logs."
    )
    assert client("MODULE", "UNLOAD", "x") == "ERR Error unloading module: no such module with that name"


def test_enable_module_command_is_not_reported_as_having_no_effect() -> None:
    config = World(enable_module_command="yes", io_threads=2).server.config
    assert [name for name, _ in config.without_effect()] == ["io-threads"]


def test_memory_usage_grows_with_what_a_key_holds() -> None:
    client = World().client()
    client("SET", "small", "x")
    client("SET", "large", "x" * 10_000)
    for number in range(50):
        client("RPUSH", "list", f"{number:0100}")
    small, large = client("MEMORY", "USAGE", "small"), client("MEMORY", "USAGE", "large")
    assert 40 < small < 300
    assert 10_000 < large < 10_400
    everything = client("MEMORY", "USAGE", "list", "SAMPLES", 0)
    assert 50 * 100 < everything == client("MEMORY", "USAGE", "list")
    assert client("MEMORY", "USAGE", "none") is None
    assert client("MEMORY", "USAGE", "list", "SAMPLES", -1) == "ERR syntax error"


def test_monitor_shows_commands_in_transactions_and_redacts_secrets() -> None:
    world = World()
    watcher, client = world.client(), world.client("127.0.0.1:7")
    assert watcher("MONITOR") == "OK"
    client("MULTI")
    client("SET", "k", 'a "b"\n')
    client("EXEC")
    client("AUTH", "secret")
    client("CONFIG", "GET", "port")
    prefix = f"{NOW_MS // 1000}.000000 [0 127.0.0.1:7] "
    assert watcher.received() == [
        prefix + line for line in ('"MULTI"', '"SET" "k" "a \\"b\\"\\n"', '"EXEC"', '"AUTH" "(redacted)"')
    ]
    world.server.disconnect(watcher.session)
    assert not client.closed_gates("GET")


def test_reset_ends_monitoring() -> None:
    world = World()
    watcher, client = world.client(), world.client()
    watcher("MONITOR")
    client("PING")
    assert len(watcher.received()) == 1
    watcher.server.receive(watcher.session, b"RESET\r\n")
    watcher.received()
    client("PING")
    assert watcher.received() == []


@pytest.mark.parametrize(
    ("args", "save", "now", "force"),
    [
        ((), None, False, False),
        (("NOSAVE", "NOW"), False, True, False),
        (("save", "force"), True, False, True),
    ],
)
def test_shutdown_is_left_to_the_runtime(
    args: tuple[str, ...], save: bool | None, now: bool, force: bool
) -> None:
    world = World()
    client = world.client()
    client.server.receive(client.session, " ".join(("SHUTDOWN", *args)).encode() + b"\r\n")
    assert world.server.effects == [Shutdown(client.session, save, now, force)]
    assert client.session.blocked is not None


def test_shutdown_refuses_contradictions() -> None:
    client = World().client()
    for args in (("SAVE", "NOSAVE"), ("ABORT", "NOW"), ("LATER",)):
        assert client("SHUTDOWN", *args) == "ERR syntax error"


def test_time_is_that_of_the_turn() -> None:
    world = World()
    world.pass_time(1234)
    reply: Any = world.client()("TIME")
    assert reply == [str(NOW_MS // 1000 + 1), "234000"]
