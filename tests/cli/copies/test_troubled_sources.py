"""`shoal import` and `shoal compare` with sources that are busy, cannot save, or hide what they are."""

from __future__ import annotations

import hiredis
import pytest

from shoal.cli.transfer import scan, verifier
from shoal.cluster.slots import key_slot
from tests.cli.conftest import shoal
from tests.cli.copies.stand_in import answers, hang_up, info_has, lacks, once, shards_by, stand_in
from tests.processes.nodes import connect, running_cluster, running_node, wait_until
from tests.support.peers import REDIS88_SERVER, needs
from tests.support.ports import HOST

pytestmark = [pytest.mark.processes, needs(REDIS88_SERVER)]

MOVE = ("cli", "--cluster", "import")
REDIS = (str(REDIS88_SERVER),)
KEYS = [f"{{{number % 7}}}:{number}" for number in range(40)]
BUSY = b"-BUSY Redis is busy running a script.\r\n"
LIBRARY = "#!lua name=shop\nredis.register_function('price', function() return 1 end)"


def fill(node):
    node.ask("MSET", *(word for key in KEYS for word in (key, "value")))


@pytest.fixture(scope="module")
def started(tmp_path_factory):
    home = tmp_path_factory.mktemp("servers")
    with (
        running_node(home / "source", command=REDIS) as source,
        running_node(home / "target", "--save", "3600 1") as target,
    ):
        yield source, target


@pytest.fixture
def servers(started, monkeypatch, tmp_path):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.setattr(scan, "_SCAN_COUNT", 5)
    monkeypatch.setattr(verifier, "_RECHECK_PAUSES_SECONDS", (0, 0))
    for node in started:
        node.ask("FLUSHALL")
        node.ask("FUNCTION", "FLUSH")
    fill(started[0])
    return started


@pytest.mark.parametrize("trouble", [lambda: BUSY, hang_up], ids=["busy", "hangs up"])
@pytest.mark.parametrize(("name", "skip"), [("SCAN", 3), ("DUMP", 20), ("FUNCTION", 0), ("EVAL", 0)])
def test_a_move_waits_for_a_standalone_source(servers, trouble, name, skip):
    source, target = servers
    source.ask("FUNCTION", "LOAD", LIBRARY)
    with stand_in(source, rule := once(name, trouble, skip=skip)) as address:
        assert shoal(*MOVE, target.address, "--from", address).status == 0
    assert len(rule.seen) > skip
    assert (source.ask("DBSIZE"), target.ask("DBSIZE"), target.ask("FCALL", "price", 0)) == (0, len(KEYS), 1)


def test_a_scan_goes_on_where_it_was_interrupted(servers):
    source, target = servers
    fill(target)
    with stand_in(source, once("SCAN", hang_up, skip=3)) as address:
        assert shoal("compare", address, target.address, "--json").document["compared_keys"] == len(KEYS)


def test_a_scan_starts_again_if_nothing_shows_that_the_process_is_the_same(servers):
    source, target = servers
    with stand_in(source, lacks("INFO"), rule := once("SCAN", hang_up, skip=3)) as address:
        assert shoal("import", target.address, "--from", address, "--copy").status == 0
    assert (rule.seen[4][1], target.ask("DBSIZE")) == (b"0", len(KEYS))


def test_a_side_that_is_busy_at_the_start_is_waited_for(servers, tmp_path):
    _, target = servers
    with running_node(tmp_path / "busy", "--busy-reply-threshold", "1", command=REDIS) as source:
        fill(source)
        with connect(source.port) as client:
            client.sendall(b"EVAL 'while true do end' 0\r\n")
            wait_until(lambda: is_refused(source, "BUSY"), "the script runs")
            with stand_in(source, once("PING", lambda: source.ask("SCRIPT", "KILL"), skip=5)) as address:
                assert shoal("import", target.address, "--from", address).status == 0
    assert target.ask("DBSIZE") == len(KEYS)


def is_refused(node, code):
    try:
        node.ask("PING")
    except hiredis.ReplyError as error:
        return str(error).startswith(code)
    return False


def test_an_import_stops_if_its_source_has_restarted(servers, tmp_path):
    _, target = servers
    with running_node(tmp_path / "source", command=REDIS) as source:
        fill(source)

        def restart():
            source.end()
            source.start()

        with stand_in(source, once("SCAN", restart, skip=2)) as address:
            done = shoal("import", target.address, "--from", address, "--copy")
    assert done.status == 1 and f"the source {address} has restarted" in done.err


def test_an_import_stops_if_its_source_has_copied_another_server(servers, tmp_path):
    source, target = servers
    with running_node(tmp_path / "empty", command=REDIS) as empty:

        def follow():
            source.ask("REPLICAOF", HOST, empty.port)
            wait_until(lambda: "link_status:up" in source.ask("INFO", "replication"), "it has the copy")
            source.ask("REPLICAOF", "NO", "ONE")

        with stand_in(source, once("SCAN", follow, skip=2)) as address:
            done = shoal("import", target.address, "--from", address, "--copy")
    assert done.status == 1 and "another history" in done.err


def test_a_first_replica_does_not_stop_an_import(servers, tmp_path):
    _, target = servers
    with (
        running_node(tmp_path / "a", command=REDIS) as source,
        running_node(tmp_path / "b", command=REDIS) as new,
    ):
        fill(source)

        def attach():
            new.ask("REPLICAOF", HOST, source.port)
            wait_until(lambda: "connected_slaves:1" in source.ask("INFO", "replication"), "it is connected")

        with stand_in(source, once("SCAN", attach, skip=2)) as address:
            assert shoal("import", target.address, "--from", address, "--copy").status == 0


def test_a_permanent_refusal_is_not_retried(servers):
    source, target = servers
    read_only = b"-READONLY You can't write against a read only replica.\r\n"
    rules = (answers("EVAL", read_only), lacks("MIGRATE"), counter := once("EVAL", lambda: None))
    with stand_in(source, *rules) as address:
        done = shoal(*MOVE, target.address, "--from", address)
    assert "a move needs DEL" in done.err and len(counter.seen) < 30


def test_a_server_that_cannot_save_is_up(servers, tmp_path):
    _, target = servers
    with running_node(tmp_path / "full", "--save", "3600 1", command=REDIS) as source:
        fill(source)
        (source.directory / "dump.rdb").mkdir()
        source.ask("BGSAVE")
        wait_until(lambda: is_refused(source, "MISCONF"), "the snapshot has failed")
        assert shoal("import", target.address, "--from", source.address, "--copy").status == 0
        assert shoal("compare", source.address, target.address).status == 0
        assert shoal("backup", source.address, tmp_path / "backup").status == 0
        assert f"{len(KEYS)} keys" in shoal("info", source.address).out
        kept = shoal(*MOVE, target.address, "--from", source.address)
        assert "MISCONF" in kept.err and source.ask("DBSIZE") == len(KEYS)


@pytest.mark.parametrize(
    "rules",
    [
        [info_has("redis_version", "run_id")],
        [info_has("#")],
        [lacks("INFO")],
        [lacks("INFO", "CLUSTER", "DBSIZE")],
    ],
    ids=["few fields", "no fields", "no INFO", "only SCAN"],
)
def test_all_databases_are_found_without_info(servers, rules):
    source, target = servers
    source.ask("MOVE", KEYS[0], 9)
    with stand_in(source, *rules) as address:
        assert shoal("compare", address, target.address, "--json").document["different_keys"] == len(KEYS)
        assert shoal("import", target.address, "--from", address, "--copy").status == 0
    assert shoal("compare", source.address, target.address).status == 0


def test_a_target_needs_only_a_part_of_info(servers):
    source, target = servers
    with stand_in(target, info_has("redis_version", "run_id")) as address:
        assert shoal("import", address, "--from", source.address).status == 0
    assert target.ask("DBSIZE") == len(KEYS)


def test_a_cluster_is_recognized_without_info(servers, tmp_path):
    _, target = servers
    with running_cluster(tmp_path, primaries=2, replicas=0) as nodes:
        assert shoal("import", nodes[0].address, "--from", servers[0].address).status == 0
        for node in nodes:
            node.ask("ACL", "SETUSER", "reader", "on", ">secret", "~*", "+@all", "-info")
        url = f"redis://reader:secret@{nodes[0].address}"
        assert shoal("import", target.address, "--from", url, "--copy").status == 0
    assert target.ask("DBSIZE") == len(KEYS)


@pytest.mark.parametrize("shard_of", [key_slot, bytes], ids=["by slot", "own rules"])
@pytest.mark.parametrize("missing", ["WATCH", "EVAL"])
def test_a_move_deletes_behind_one_endpoint_for_many_shards(servers, shard_of, missing):
    source, target = servers
    with stand_in(source, shards_by(shard_of), lacks(missing, "MIGRATE")) as address:
        assert shoal(*MOVE, target.address, "--from", address).status == 0
    assert (source.ask("DBSIZE"), target.ask("DBSIZE")) == (0, len(KEYS))
