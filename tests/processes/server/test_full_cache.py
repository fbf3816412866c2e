"""A node at `maxmemory` evicts about as much as is written, also while a copy of its data cannot proceed."""

import os
import signal
import socket
import sys
from contextlib import contextmanager
from random import Random

import psutil
import pytest
import redis

from shoal.cluster.slots import key_slot
from shoal.node.resp.writer import encode_command
from tests.processes.nodes import HOST, running_node, wait_for_replica, wait_until

pytestmark = pytest.mark.processes

MEGABYTE = 1 << 20
VALUE = Random(1).randbytes(8000)
CACHE = ("--save", "", "--maxmemory-policy", "allkeys-lru", "--repl-backlog-size", "64kb")
WRITES = 500


def write(client, keys, value=VALUE):
    pipeline = client.pipeline(transaction=False)
    for key in keys:
        pipeline.set(key, value)
    pipeline.execute()


def fill(client, prefix="old", count=4000):
    """Write 32 MB by default, and set the limit to what the node then uses."""
    for first in range(0, count, 100):
        write(client, (f"{prefix}:{number}" for number in range(first, first + 100)))
    client.config_set("maxmemory", client.info("memory")["used_memory"])


def evicted_by_writes(client, prefix="new", between_writes=lambda: None):
    """Write as an application does: as a restricted user, and half of the keys in transactions."""
    client.execute_command("ACL SETUSER app on >secret ~*new:* +set +@transaction +@connection")
    before, port = client.info("stats")["evicted_keys"], client.get_connection_kwargs()["port"]
    with redis.Redis(HOST, port, username="app", password="secret") as app:
        for number in range(0, WRITES, 2):
            app.set(f"{prefix}:{number}", VALUE)
            app.pipeline(transaction=True).set(f"{prefix}:{number + 1}", VALUE).execute()
            between_writes()
    return client.info("stats")["evicted_keys"] - before


def copy_bytes(client):
    return sum(size for name, size in client.info("memory").items() if name.endswith("_copies"))


@contextmanager
def stopped(pid):
    os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(pid, signal.SIGCONT)


@pytest.mark.parametrize("read_bytes", [0, 4096], ids=["stalled", "slow"])
def test_a_replica_that_falls_behind_in_its_full_sync_causes_no_eviction(tmp_path, read_bytes):
    with (
        running_node(tmp_path, *CACHE, "--repl-diskless-sync-delay", "0") as node,
        redis.Redis(HOST, node.port) as client,
        socket.create_connection((HOST, node.port)) as replica,
    ):
        fill(client)
        replica.sendall(encode_command([b"REPLCONF", b"capa", b"eof"]))
        assert replica.recv(100) == b"+OK\r\n"
        replica.sendall(encode_command([b"PSYNC", b"?", b"-1"]))
        wait_until(lambda: client.info("persistence")["rdb_bgsave_in_progress"], "the sync starts")
        evicted = evicted_by_writes(client, between_writes=lambda: read_bytes and replica.recv(read_bytes))
        assert 0.8 * WRITES < evicted < 1.2 * WRITES
        assert client.info("persistence")["rdb_bgsave_in_progress"]
        assert client.info("memory")["mem_full_sync_copies"] > WRITES * len(VALUE) // 4


def test_a_full_cache_keeps_its_keys_through_a_sync_a_failover_and_a_restart(tmp_path):
    directives = (*CACHE, "--repl-diskless-sync-delay", "0", "--maxmemory", "16mb")
    for name in ("first", "second"):
        (tmp_path / name).mkdir()
    with (
        running_node(tmp_path / "first", *directives) as first,
        running_node(tmp_path / "second", *directives) as second,
        redis.Redis(HOST, first.port) as at_first,
        redis.Redis(HOST, second.port) as at_second,
    ):
        write(at_first, (f"old:{number}" for number in range(2500)))
        full = at_first.dbsize()
        second.ask("REPLICAOF", HOST, first.port)
        assert 0.8 * WRITES < evicted_by_writes(at_first) < 1.2 * WRITES
        wait_for_replica(first.port)
        first.ask("FAILOVER")
        wait_until(lambda: first.info("replication").get("master_link_status") == "up", "they have swapped")
        with stopped(first.pid):
            assert 0.8 * WRITES < evicted_by_writes(at_second, "2new") < 1.2 * WRITES
        wait_for_replica(second.port)
        keys = sorted(at_second.keys())
        assert len(keys) > 0.95 * full and sorted(at_first.keys()) == keys
        first.ask("SAVE")
        first.stop()
        first.start()
        assert sorted(first.ask("KEYS", "*")) == [key.decode() for key in keys]
        assert first.ask("SET", "small", "v") == "OK" and first.ask("DBSIZE") > 0.95 * full


@pytest.mark.parametrize(
    ("command", "preamble"), [("BGSAVE", "yes"), ("BGREWRITEAOF", "yes"), ("BGREWRITEAOF", "no")]
)
def test_a_hung_disk_causes_no_eviction(tmp_path, command, preamble):
    directives = (*CACHE, "--aof-use-rdb-preamble", preamble)
    with running_node(tmp_path, *directives) as node, redis.Redis(HOST, node.port) as client:
        fill(client)
        client.config_set("rdb-key-save-delay", 10_000_000)
        node.ask(command)
        wait_until(psutil.Process(node.pid).children, "the writer starts")
        with stopped(psutil.Process(node.pid).children()[0].pid):
            client.config_set("rdb-key-save-delay", 0)
            assert 0.8 * WRITES < evicted_by_writes(client) < 1.2 * WRITES
            assert copy_bytes(client) > WRITES * len(VALUE) // 2
        wait_until(lambda: not psutil.Process(node.pid).children(), "the file is written")
        wait_until(lambda: not copy_bytes(client), "the copies are freed")


@pytest.mark.parametrize(
    ("command", "status", "account"),
    [
        ("BGSAVE", "rdb_last_bgsave_status", "mem_rdb_copies"),
        ("BGREWRITEAOF", "aof_last_bgrewrite_status", "mem_aof_rewrite_copies"),
    ],
)
def test_a_file_with_too_many_copies_fails_and_its_retry_succeeds(tmp_path, command, status, account):
    directives = (*CACHE, "--logfile", str(tmp_path / "log"), "--rdb-key-save-delay", "100000000")
    keys = [f"key:{number}" for number in range(300)]
    with running_node(tmp_path, *directives) as node, redis.Redis(HOST, node.port) as client:
        write(client, keys)
        node.ask(command)
        write(client, keys)
        assert client.info("memory")[account] > 2 * MEGABYTE
        client.config_set("maxmemory-copies", "1mb")
        wait_until(lambda: client.info("persistence")[status] == "err", "it is given up")
        wait_until(lambda: not client.info("memory")[account], "the copies are freed")
        assert "over the limit of 1048576 (maxmemory-copies)" in (tmp_path / "log").read_text()
        assert not [*tmp_path.rglob("*.rdb"), *tmp_path.rglob("*.aof")]
        assert client.dbsize() == len(keys)
        node.ask(command)
        write(client, keys)
        client.config_set("rdb-key-save-delay", 0)
        wait_until(lambda: client.info("persistence")[status] == "ok", "the retry succeeds")


def test_the_copy_of_a_large_value_for_a_snapshot_causes_no_eviction(tmp_path):
    with running_node(tmp_path, *CACHE) as node, redis.Redis(HOST, node.port) as client:
        client.hset("large", mapping={b"field:%d" % number: b"v" * 50 for number in range(50_000)})
        fill(client, count=1000)
        client.config_set("rdb-key-save-delay", 10_000_000)
        node.ask("BGSAVE")
        client.hset("large", "field:1", "changed")
        assert evicted_by_writes(client) < 1.2 * WRITES
        assert client.hget("large", "field:1") == b"changed"


@pytest.fixture
def shards(tmp_path):
    """A source that has the slot of `{moves}`, and a target that has that of `{stays}`."""
    assert key_slot(b"moves") != key_slot(b"stays")
    directives = (*CACHE, "--cluster-enabled", "yes", "--cluster-require-full-coverage", "no")
    for name in ("source", "target"):
        (tmp_path / name).mkdir()
    with (
        running_node(tmp_path / "source", *directives) as source,
        running_node(tmp_path / "target", *directives) as target,
    ):
        source.ask("CLUSTER", "ADDSLOTS", key_slot(b"moves"))
        target.ask("CLUSTER", "ADDSLOTS", key_slot(b"stays"))
        source.ask("CLUSTER", "MEET", HOST, target.port)
        for node in (source, target):
            wait_until(lambda node=node: node.cluster_info()["cluster_slots_ok"] == "2", "they have met")
            wait_until(lambda node=node: node.cluster_info()["cluster_state"] == "ok", "they serve")
        yield source, target


def start_migration(source, target):
    slot = key_slot(b"moves")
    source.ask("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", target.ask("CLUSTER", "MYID"))


def migration_state(node):
    status = node.ask("CLUSTER", "GETSLOTMIGRATIONS")[0]
    return status[status.index("state") + 1]


def test_neither_side_evicts_too_much_when_a_migration_stalls_and_resumes(shards):
    source, target = shards
    with redis.Redis(HOST, source.port) as at_source, redis.Redis(HOST, target.port) as at_target:
        fill(at_source, "{moves}", count=1000)
        fill(at_target, "{stays}", count=2000)
        limit = at_target.info("memory")["maxmemory"]
        at_source.config_set("rdb-key-save-delay", 100_000_000)
        start_migration(source, target)
        wait_until(lambda: migration_state(source) == "snapshotting", "the copy starts")
        with stopped(target.pid):
            assert 0.8 * WRITES < evicted_by_writes(at_source, "{moves}new") < 1.2 * WRITES
            assert at_source.info("memory")["mem_cluster_slot_export"] > WRITES * len(VALUE)
            moving = at_source.dbsize()
            at_source.config_set("rdb-key-save-delay", 0)
        wait_until(lambda: migration_state(source) in ("success", "failed"), "the migration ends")
        assert target.ask("CLUSTER", "COUNTKEYSINSLOT", key_slot(b"moves")) == moving
        assert at_target.info("stats")["evicted_keys"] < 1.2 * moving
        assert at_target.info("memory")["used_memory_peak"] < 1.1 * limit


def test_the_target_of_a_migration_stays_near_its_limit(shards):
    source, target = shards
    with redis.Redis(HOST, source.port) as at_source, redis.Redis(HOST, target.port) as at_target:
        write(at_source, (f"{{moves}}{number}" for number in range(1000)))
        for first in range(0, 50_000, 1000):
            write(at_target, (f"{{stays}}{number}" for number in range(first, first + 1000)), VALUE[:200])
        limit = at_target.info("memory")["used_memory"]
        at_target.config_set("maxmemory", limit)
        start_migration(source, target)
        wait_until(lambda: migration_state(source) in ("success", "failed"), "the migration ends")
        assert at_target.info("memory")["used_memory_peak"] < 1.1 * limit
        assert target.ask("CLUSTER", "COUNTKEYSINSLOT", key_slot(b"moves")) > 900


@pytest.mark.skipif(sys.platform != "linux", reason="needs the malloc_trim of glibc")
def test_the_process_shrinks_after_its_keys_are_gone(tmp_path):
    with running_node(tmp_path, "--save", "") as node, redis.Redis(HOST, node.port) as client:
        empty = client.info("memory")["used_memory_rss"]
        for first in range(0, 8000, 100):
            write(client, (f"key:{number}" for number in range(first, first + 100)))
        client.move("key:7999", 1)  # at the top of the heap, it keeps the C library from trimming by itself
        node.ask("FLUSHDB")
        wait_until(lambda: client.info("memory")["used_memory_rss"] < empty + 20 * MEGABYTE, "it shrinks")
