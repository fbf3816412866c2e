"""`shoal compare` and `shoal import` trust SCAN, not INFO, and say when they have seen nothing."""

from __future__ import annotations

import pytest

from shoal.cli.transfer import verifier
from shoal.cli.transfer.dataset import Dataset
from tests.cli.conftest import shoal
from tests.processes.nodes import running_node

pytestmark = pytest.mark.processes


@pytest.fixture(scope="module")
def started(tmp_path_factory):
    home = tmp_path_factory.mktemp("servers")
    with running_node(home / "a") as a, running_node(home / "b") as b:
        yield a, b


@pytest.fixture
def servers(started, monkeypatch, tmp_path):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.setattr(verifier, "_RECHECK_PAUSES_SECONDS", (0, 0))
    for node in started:
        node.ask("FLUSHALL")
    return started


def test_database_0_is_read_although_info_lists_none(servers, monkeypatch):
    async def list_none(side):
        await side.reload()
        return {}

    a, b = servers
    a.ask("MSET", "one", 1, "two", 2)
    monkeypatch.setattr(Dataset, "count_keys", list_none)
    compared = shoal("compare", a.address, b.address, "--json")
    assert (compared.status, compared.document["kinds"]["only_in_a"]) == (1, 2)
    imported = shoal("import", b.address, "--from", a.address, "--json")
    assert imported.document["imported_keys"] == 2
    for done in (compared, imported):
        (warning,) = done.document["warnings"]
        assert warning.startswith(f"INFO lists no database on {a.address}.")


@pytest.mark.parametrize("options", [(), ("--match", "usr:*")])
def test_a_run_that_sees_no_key_warns(servers, options):
    a, b = servers
    if options:
        a.ask("SET", "user:1", "ada")
    for command in (("compare", a.address, b.address), ("import", b.address, "--from", a.address)):
        done = shoal(*command, *options, "--json")
        (warning,) = done.document["warnings"]
        assert (done.status, "no key" in warning.lower(), "--match" in warning) == (0, True, bool(options))


def test_several_patterns_add_up(servers):
    a, b = servers
    a.ask("MSET", "user:1", 1, "user:2", 2, "order:1", 3, "cache:2", 4)
    patterns = ("--match", "user:*", "--match", "[^c]*:1", "--json")
    assert shoal("compare", a.address, b.address, *patterns).document["different_keys"] == 3
    assert shoal("import", b.address, "--from", a.address, *patterns).document["imported_keys"] == 3
    assert (a.ask("KEYS", "*"), sorted(b.ask("KEYS", "*"))) == (["cache:2"], ["order:1", "user:1", "user:2"])
