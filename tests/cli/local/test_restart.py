"""`shoal restart` on the processes of `shoal up`."""

from __future__ import annotations

import pytest

from shoal.cli.commands import local_node
from shoal.cli.local.state import require_state
from tests.cli.conftest import ask, client, shoal
from tests.cli.local.local_clusters import ALONE
from tests.cli.local.local_clusters import local as local

pytestmark = pytest.mark.processes


def test_a_primary_redirects_its_clients_before_it_stops_and_gets_its_role_back(local, monkeypatch):
    local.succeeds("up", "--detach", "--primaries", 1, "--replicas", 1)
    local.ask("SET", "key", "value")
    stop_processes = local_node.stop_processes
    served = []

    async def stop_after_a_command(*arguments) -> int:
        served.append((local.ask("ROLE")[0], ask(local.address(1), "INCR", "meanwhile")))
        return await stop_processes(*arguments)

    monkeypatch.setattr(local_node, "stop_processes", stop_after_a_command)
    before = require_state(local.directory).processes
    done = local.on_node("restart")
    assert (done.status, "WARNING" in done.out, served) == (0, False, [("slave", 1)])
    assert [old.is_alive() for old in before] == [False, True]
    assert (local.ask("GET", "key"), local.ask("GET", "meanwhile")) == ("value", "1")


@pytest.mark.parametrize("kind", [ALONE, ("--detach", "--standalone")], ids=["cluster", "standalone"])
def test_a_lone_node_is_restarted_only_if_it_saves_and_is_no_newer_than_the_tool(local, kind, monkeypatch):
    def restart_all():
        return shoal("restart", "--all", "--dir", local.directory)

    local.succeeds("up", *kind)
    local.ask("SET", "key", "value")
    (process,) = require_state(local.directory).processes
    with client(local.address(0)) as link, monkeypatch.context() as patch:
        link.config_set("save", "")
        assert "would lose its keys" in restart_all().err
        link.config_set("save", "3600 1")
        patch.setattr("shoal.cli.commands.restart.__version__", "0.1.0")
        assert "newer than this tool" in restart_all().err
    assert process.is_alive()
    assert restart_all().status == 0
    assert (process.is_alive(), local.ask("GET", "key")) == (False, "value")
    local.succeeds("down")
    assert "is not running" in restart_all().err
