"""The stored form of a whole database's definitions, and a standalone server that opens it.

The archive has a snapshot, an AOF and a rewritten AOF of `WRITES`, from the first version of that form.
"""

from __future__ import annotations

import tarfile
from pathlib import Path

import pytest

from shoal.type_kit.nodes import rest_of
from tests.modules.search.support import Searcher
from tests.processes.nodes import Node
from tests.support import peers

ARCHIVE = Path(__file__).with_name("own_data.tar.gz")
WRITES = (
    "FT.CREATE shared SCHEMA t TEXT; HSET zero t tea; SELECT 1; FT._SEPARATE; FT.CREATE i SCHEMA t TEXT;"
    "FT.ALIASADD a i; FT.SYNUPDATE i drinks tea chai; FT.DICTADD d word; HSET one t chai"
)


def sample(name: str) -> bytes:
    with tarfile.open(ARCHIVE) as archive:
        return archive.extractfile(name).read()


def run(node: Searcher, lines: str) -> list[object]:
    return [node.run(line) for line in lines.split(";")]


def assert_is_whole(node: Searcher) -> None:
    assert run(node, "SELECT 0; FT._LIST; FT._DICTLIST")[1:] == [[b"shared"], []]
    assert run(node, "SELECT 1; FT._LIST; FT.DICTDUMP d")[1:] == [[b"i"], [b"word"]]
    assert node.keys("tea", index="a") == ["one"]
    node.check()


@pytest.fixture
def node():
    node = Searcher()
    node.load_snapshot(sample("dump.rdb"))
    return node


@pytest.mark.parametrize("name", ["incremental.aof", "rewritten.aof"])
def test_an_aof_loads(name):
    node = Searcher()
    node.load_aof(sample(name))
    assert_is_whole(node)


def test_a_snapshot_loads_and_is_written_alike(node):
    assert_is_whole(node)
    written = Searcher()
    run(written, WRITES)
    assert rest_of(written.start_snapshot(compress=False)) == sample("dump.rdb")


def test_it_survives_a_reload_and_reaches_a_replica(node):
    node.run("DEBUG RELOAD")
    replica = Searcher(2)
    replica.follow(node)()
    assert_is_whole(replica)


def test_the_other_databases_behave_as_in_redis_and_so_does_a_flushed_one(node):
    for lines in ("SELECT 2", "SELECT 1; FLUSHDB"):
        run(node, lines)
        with pytest.raises(AssertionError, match="Cannot create index on db != 0"):
            node.run("FT.CREATE j SCHEMA t TEXT")


def test_without_definitions_a_file_has_no_trace_of_the_form():
    used, fresh = Searcher(), Searcher()
    run(used, "SELECT 1; FT._SEPARATE; FT.CREATE i SCHEMA t TEXT; FT.DROPINDEX i; FT._DICTLIST")
    assert rest_of(used.start_snapshot()) == rest_of(fresh.start_snapshot())


def test_definitions_keep_their_number_in_swapdb(node):
    run(node, "SWAPDB 0 1; SELECT 1")
    assert node.keys("tea") == ["zero"]
    node.run("SELECT 0")
    assert node.keys("chai", index="shared") == ["one"]
    node.check()


def test_the_stream_of_an_earlier_release_changes_the_shared_definitions_in_any_database(node):
    earlier = Searcher(2)
    earlier.run("FT.CREATE shared SCHEMA t TEXT")
    earlier.start_aof()
    run(earlier, "SELECT 1; FT.DICTADD d other; FT.SYNUPDATE shared g a b; FT.ALTER shared SCHEMA ADD n TAG")
    node.load_aof(earlier.take_aof())
    assert run(node, "FT.DICTDUMP d; SELECT 1; FT.DICTDUMP d")[::2] == [[b"other"], [b"word"]]


def test_a_client_cannot_use_the_commands_of_the_stream(node):
    node.run("SELECT 1")
    for line in ("OWN-DATA DELETE", "OWN-DATA FLUSHALL", "FT._SYNC NOW INDEX i 9 0", "FT._DICTSYNC FORGET 1"):
        with pytest.raises(AssertionError, match="is only for"):
            node.run(line)


def log_after_loading(command: tuple[str, ...], folder: Path) -> str:
    (folder / "dump.rdb").write_bytes(sample("dump.rdb"))
    server = Node(folder, command=command)
    try:
        server.start()
        assert server.info()["db1"].startswith("keys=1") and server.ask("FT._LIST") == ["shared"]
        return server.log
    finally:
        server.kill()


@peers.needs(peers.STACK88_SERVER)
def test_redis_loads_the_keys_and_only_the_indexes_of_database_0(tmp_path):
    log_after_loading((str(peers.STACK88_SERVER),), tmp_path)
