"""Every command takes the URL of a plain port, and none ignores its database."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from shoal import Server
from shoal.cli.errors import CliError
from shoal.cli.migration.importer import Importer
from tests.cli.conftest import HOST, shoal
from tests.cli.test_plain import FILLED, KEYS, contents, plain
from tests.cli.test_plain import cluster as cluster
from tests.cli.test_plain import running as running
from tests.cli.test_single_shard import succeeds

pytestmark = pytest.mark.processes

LIBRARY = "#!lua name=shop\nredis.register_function('price', function() return %d end)"


def url(port: int, database: object = "") -> str:
    return f"redis://{HOST}:{port}/{database}"


def sizes(port: int) -> dict[int, int]:
    return {db: keys for db in range(7) if (keys := plain(port, db).dbsize())}


def refusal(*arguments: object) -> str:
    done = shoal(*arguments)
    assert done.status == 1, done
    return done.out + done.err


@pytest.fixture(scope="module")
def standalone() -> Iterator[Server]:
    with Server() as server:
        yield server


@pytest.fixture
def old(standalone: Server) -> int:
    """The port of a server whose databases 0 and 5 are equal, so that no check would tell them apart."""
    standalone.reset()
    plain(standalone.port).function_flush()
    for db in (0, 5):
        plain(standalone.port, db).mset(KEYS)
    return standalone.port


# --- call and import -----------------------------------------------------------------------------------


def test_call_runs_in_the_database_of_its_url(cluster, old):
    assert "does not serve database 16" in refusal("call", url(cluster.port, 16), "FLUSHDB")
    assert "only its primary" in refusal("call", "--only-replicas", url(cluster.port, 1), "FLUSHDB")
    succeeds("call", url(cluster.port, 3), "FLUSHDB")
    succeeds("call", url(cluster.port, 3), "INCR", "calls")
    assert contents(cluster) == [*FILLED[:3], {"calls": "1"}]
    assert "does not serve database 16" in refusal("call", url(old, 16), "FLUSHDB")
    succeeds("call", url(old, 5), "FLUSHDB")
    assert sizes(old) == {0: 40}


@pytest.mark.parametrize("policy", ["noeviction", "volatile-lru"])
@pytest.mark.parametrize(
    ("source", "target", "left", "arrived"),
    [(0, "", 5, 0), (5, "", 0, 5), (0, 5, 5, 5), (5, 0, 0, 0), ("", 0, 5, 0)],
)
def test_import_moves_only_the_database_of_its_urls(running, old, policy, source, target, left, arrived):
    running.reset()
    for node in running.nodes:
        node.client().config_set("maxmemory-policy", policy, "maxmemory", "1gb")
    assert "Imported 40 keys" in succeeds("import", url(running.port, target), "--from", url(old, source))
    assert (sizes(old), sizes(running.plain_node.plain_port)) == ({left: 40}, {arrived: 40})


def test_import_does_not_guess_a_database(cluster, old):
    assert "say which one" in refusal("import", url(cluster.port, 6), "--from", old)
    assert "not serve database 16" in refusal("import", url(cluster.port, 16), "--from", url(old, 0))
    assert "not serve database 16" in refusal("import", url(cluster.port, 6), "--from", url(old, 16))
    assert "the source itself" in refusal("import", url(old, 1), "--from", url(old, 0))
    assert sizes(old) == {0: 40, 5: 40}
    plain(old, 5).flushdb()
    succeeds("import", url(cluster.port, 6), "--from", old)
    assert sizes(cluster.plain_node.plain_port)[6] == 40 and contents(cluster) == FILLED


@pytest.mark.parametrize("policy", ["noeviction", "volatile-lru"])
def test_an_import_that_renumbers_can_stop_and_go_on(cluster, old, policy, monkeypatch):
    for node in cluster.nodes:
        node.client().config_set("maxmemory-policy", policy)
    source, target = plain(old, 0), plain(cluster.plain_node.plain_port, 5)
    command = ("import", url(cluster.port, 5), "--from", url(old, 0), "--pipeline", 7)

    def stop_half_way(*_: object) -> None:
        if target.dbsize() > 20:
            raise CliError("stopped")

    with monkeypatch.context() as patch:
        patch.setattr(Importer, "_check", stop_half_way)
        assert "stopped" in refusal(*command)
    assert {*source.keys(), *target.keys()} == set(KEYS)
    succeeds(*command)
    assert sizes(old) == {5: 40} and target.mget(KEYS) == list(KEYS.values())


def test_import_copies_function_libraries_and_replaces_one_only_on_request(cluster, old):
    def prices() -> set[int]:
        return {node.client().fcall("price", 0) for node in cluster.nodes}

    command = ("import", url(cluster.port, 6), "--from", url(old, 0))
    plain(old).function_load(LIBRARY % 1)
    for _ in range(2):
        assert "Copied 1 function library" in succeeds(*command)
    plain(old).function_load(LIBRARY % 2, replace=True)
    assert "library shop is left out" in refusal(*command) and prices() == {1}
    succeeds(*command, "--replace")
    assert prices() == {2} and plain(old).fcall("price", 0) == 2
