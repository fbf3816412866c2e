"""Outside a cluster too, a replica keeps its keys aside before it copies a primary that has lost them."""

import shutil

import pytest

from tests.cli.conftest import shoal
from tests.processes.launcher import SHOAL
from tests.processes.nodes import running_cluster, running_node, wait_until
from tests.support.peers import REDIS7_SERVER, REDIS88_SERVER, VALKEY9_SERVER, needs
from tests.support.ports import HOST

pytestmark = pytest.mark.processes

KEYS = [f"key:{number}" for number in range(10)]
REDIS = pytest.param((str(REDIS88_SERVER),), marks=needs(REDIS88_SERVER), id="redis")
PEERS = (REDIS7_SERVER, REDIS88_SERVER, VALKEY9_SERVER)


def fill(node, keys=KEYS):
    node.ask("MSET", *(word for key in keys for word in (key, "kept")))


def wait_for_sync(replica, primary):
    def has_synced():
        ours, theirs = replica.info(), primary.info()
        return ours["master_link_status"] == "up" and all(
            ours[name] == theirs[name] for name in ("master_replid", "master_repl_offset")
        )

    wait_until(has_synced, "the replica has synced")


def kept(node):
    return sorted(node.directory.glob("*.kept-*"))


@pytest.mark.parametrize("is_diskless", ["yes", "no"])
@pytest.mark.parametrize("command", [pytest.param(SHOAL, id="shoal"), REDIS])
def test_shoal_restore_brings_back_what_an_empty_primary_has_wiped(tmp_path, command, is_diskless):
    with (
        running_node(tmp_path / "primary", "--repl-diskless-sync", is_diskless, command=command) as primary,
        running_node(tmp_path / "replica", "--replicaof", HOST, str(primary.port)) as replica,
    ):
        fill(primary)
        wait_for_sync(replica, primary)
        primary.kill()
        shutil.rmtree(primary.directory)
        primary.start()
        primary.ask("SET", "new", "value")
        wait_for_sync(replica, primary)
        (copy,) = kept(replica)
        assert f"shoal restore <primary's address> {copy}" in replica.log
        assert replica.ask("DBSIZE") == 1 and replica.info()["rdb_kept_copies"] == "1"
        assert shoal("restore", primary.address, copy).status == 0
        wait_for_sync(replica, primary)
        assert replica.ask("MGET", "new", *KEYS) == ["value", *["kept"] * 10]


@pytest.mark.parametrize("command", [pytest.param(SHOAL, id="shoal"), REDIS])
def test_a_full_sync_after_flushall_leaves_no_copy(tmp_path, command):
    with (
        running_node(tmp_path / "primary", "--repl-backlog-size", "16384", command=command) as primary,
        running_node(tmp_path / "replica", "--replicaof", HOST, str(primary.port)) as replica,
    ):
        fill(primary)
        wait_for_sync(replica, primary)
        replica.ask("SAVE")
        replica.kill()
        for _ in range(20):
            primary.ask("SET", "large", "x" * 20_000)
        primary.ask("FLUSHALL")
        replica.start()
        wait_for_sync(replica, primary)
        assert primary.info()["sync_full"] == "2" and not kept(replica)


@pytest.mark.parametrize(("other_keys", "copies"), [(4, 1), (5, 0)])
def test_replicaof_keeps_a_copy_only_if_most_keys_go(tmp_path, other_keys, copies):
    with running_node(tmp_path / "primary") as primary, running_node(tmp_path / "replica") as replica:
        fill(replica)
        fill(primary, KEYS[:other_keys])
        replica.ask("REPLICAOF", HOST, primary.port)
        wait_for_sync(replica, primary)
        assert len(kept(replica)) == copies


def test_shoal_why_names_the_copy_and_takes_it_for_no_disk_error(tmp_path):
    with running_cluster(tmp_path, 2, 1) as (full, empty, replica, _):
        fill(full, ["{b}1", "{b}2"])
        wait_for_sync(replica, full)
        replica.ask("CLUSTER", "REPLICATE", empty.ask("CLUSTER", "MYID"))
        wait_for_sync(replica, empty)
        report = shoal("why", replica.address).out
        assert f"has kept its 2 keys in {kept(replica)[0]}" in report and "cannot write" not in report


@needs(*PEERS)
@pytest.mark.parametrize(("appendonly", "preamble"), [("no", "yes"), ("yes", "yes"), ("yes", "no")])
def test_other_servers_ignore_the_shard_and_the_initial_id_in_the_files(tmp_path, appendonly, preamble):
    files = ("--appendonly", appendonly, "--aof-use-rdb-preamble", preamble)
    with running_cluster(tmp_path, 1, 0, *files) as (node,):
        node.ask("SET", "key", "kept")
        node.ask("SAVE")
        paths = list(node.directory.glob("dump.rdb" if appendonly == "no" else "appendonlydir/*"))

        def has(field):
            return any(field in path.read_bytes() for path in paths)

        wait_until(lambda: has(b"shoal-shard") and has(b"shoal-initial-repl-id"), "the files have both")
    for number, program in enumerate(PEERS):
        shutil.copytree(node.directory, tmp_path / f"peer{number}" / "0")
        options = (*files, "--cluster-enabled", "yes")
        with running_node(tmp_path / f"peer{number}", *options, command=(str(program),)) as peer:
            wait_until(lambda peer=peer: peer.info()["loading"] == "0", "it has loaded the files")
            assert peer.ask("KEYS", "*") == ["key"]
