"""While a node loads its data, it replies LOADING and leaves its files intact."""

from __future__ import annotations

import signal
from pathlib import Path

import hiredis
import pytest

from shoal.node.resp.writer import encode_command
from tests.processes.nodes import HOST, Node, ask, running_node, running_nodes, wait_until
from tests.support.patience import DEADLINE_SECONDS
from tests.support.ports import free_port

pytestmark = pytest.mark.processes

KEYS = 2000
SLOWLY = ("--key-load-delay", "1000000", "--loading-process-events-interval-bytes", "1024")
"""One second per key, so that loading lasts as long as the test needs."""
ON_DISK = {
    "snapshot": ("--appendonly", "no"),
    "append-only file": ("--appendonly", "yes", "--aof-use-rdb-preamble", "no"),
    "append-only file with a snapshot": ("--appendonly", "yes"),
}
DEBUG = ("--enable-debug-command", "yes")


def restart_slowly(node: Node) -> str:
    """Fill a node and restart it with slow loading. Returns the dataset's digest."""
    node.ask("DEBUG", "POPULATE", KEYS, "key", 100)
    node.ask("FUNCTION", "LOAD", "#!lua name=mine\nredis.register_function('f', function() return 1 end)")
    node.ask("BGREWRITEAOF")
    wait_until(lambda: node.info("persistence")["aof_rewrite_in_progress"] == "0", "it is rewritten")
    node.ask("SAVE")
    digest = str(node.ask("DEBUG", "DIGEST"))
    node.stop()
    node.directives += SLOWLY
    node.launch()
    wait_until(lambda: node.info("persistence")["loading"] == "1", "it is loading")
    return digest


def refusal(node: Node, *args: str | int) -> str:
    with pytest.raises(hiredis.ReplyError) as refused:
        node.ask(*args)
    return str(refused.value)


@pytest.mark.parametrize("kept", ON_DISK)
def test_clients_get_loading_until_the_data_is_loaded(tmp_path: Path, kept: str) -> None:
    with running_node(tmp_path, *ON_DISK[kept], *DEBUG) as node:
        digest = restart_slowly(node)
        loading = "LOADING Redis is loading the dataset in memory"
        for args in (
            ("PING",),
            ("GET", "key:1"),
            ("SET", "key:1", "x"),
            ("BGSAVE",),
            ("REPLICAOF", HOST, 1),
        ):
            assert refusal(node, *args) == loading
        assert refusal(node, "CONFIG", "SET", "appendonly", "no") == loading
        assert node.ask("CONFIG", "GET", "appendonly")
        facts = node.info("persistence")
        assert 0 < int(facts["loading_loaded_bytes"]) < int(facts["loading_total_bytes"])
        node.ask("CONFIG", "SET", "key-load-delay", 0)
        node.wait_ready()
        assert node.ask("DEBUG", "DIGEST") == digest
        assert node.ask("FCALL", "f", 0) == 1
        assert "loading_total_bytes" not in node.info("persistence")


@pytest.mark.parametrize("ending", ["SIGTERM", "SHUTDOWN"])
@pytest.mark.parametrize("kept", ON_DISK)
def test_a_node_that_ends_while_it_loads_leaves_its_files_as_they_are(
    tmp_path: Path, kept: str, ending: str
) -> None:
    with running_node(tmp_path, *ON_DISK[kept], *DEBUG) as node:
        digest = restart_slowly(node)
        files = contents(node.directory)
        assert node.process is not None
        if ending == "SIGTERM":
            node.process.send_signal(signal.SIGTERM)
        else:
            with pytest.raises(ConnectionError):
                node.ask("SHUTDOWN", "SAVE")
        assert node.process.wait(DEADLINE_SECONDS) == 0
        assert contents(node.directory) == files
        node.directives += ("--key-load-delay", "0")
        node.start()
        assert node.ask("DEBUG", "DIGEST") == digest


def test_a_cluster_node_that_loads_answers_from_nodes_conf(tmp_path: Path) -> None:
    plain_port = free_port()
    directives = ("--cluster-enabled", "yes", "--cluster-plain-port", str(plain_port))
    with running_node(tmp_path, *directives, *DEBUG) as node:
        node.ask("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        wait_until(lambda: "cluster_state:ok" in str(node.ask("CLUSTER", "INFO")), "it serves")
        slots = node.ask("CLUSTER", "SLOTS")
        node_id = str(node.ask("CLUSTER", "MYID"))
        shard_id = node.ask("CLUSTER", "MYSHARDID")
        restart_slowly(node)
        assert node.ask("CLUSTER", "SLOTS") == slots
        assert node_id in str(node.ask("CLUSTER", "SHARDS"))
        assert node.ask("READONLY") == "OK"
        assert "'mode', 'cluster'" in str(node.ask("HELLO"))
        assert node.ask("CLUSTER", "MYID") == node_id
        assert node.ask("CLUSTER", "MYSHARDID") == shard_id
        assert f"{node_id} :{node.port}@" in str(node.ask("CLUSTER", "NODES"))
        assert "cluster_state:fail" in str(node.ask("CLUSTER", "INFO"))
        assert node.ask("CLUSTER", "KEYSLOT", "a") == 15495
        assert node.ask("CLUSTER", "COUNT-FAILURE-REPORTS", node_id) == 0
        assert node.ask("CLUSTER", "LINKS") == node.ask("CLUSTER", "REPLICAS", node_id) == []
        assert "key-count" in str(node.ask("CLUSTER", "SLOT-STATS", "SLOTSRANGE", 0, 0))
        for args in (("COUNTKEYSINSLOT", 0), ("EVENTS",), ("RESET",), ("SAVECONFIG",)):
            assert refusal(node, "CLUSTER", *args).startswith("LOADING")
        assert refusal(node, "ASKING").startswith("LOADING")
        with pytest.raises(hiredis.ReplyError, match=r"^LOADING"):
            ask(plain_port, "PING")  # a load balancer's check

        node.ask("CONFIG", "SET", "key-load-delay", 0)
        node.wait_ready()
        assert ask(plain_port, "PING") == "PONG"
        node.ask("CLUSTER", "DELSLOTS", 0)
        node.ask("CONFIG", "SET", "cluster-hide-partial-slot-map", "no")
        assert node.ask("CLUSTER", "SLOTS") != slots


def test_a_node_without_nodes_conf_keeps_the_ids_that_it_has_given_while_loading(tmp_path: Path) -> None:
    with running_node(tmp_path, *DEBUG) as node:
        node.directives += ("--cluster-enabled", "yes")
        restart_slowly(node)
        ids = [node.ask("CLUSTER", name) for name in ("MYID", "MYSHARDID")]
        node.ask("CONFIG", "SET", "key-load-delay", 0)
        node.wait_ready()
        assert [node.ask("CLUSTER", name) for name in ("MYID", "MYSHARDID")] == ids


def contents(directory: Path) -> dict[str, bytes]:
    return {
        str(path): path.read_bytes() for path in directory.rglob("*") if path.is_file() and path.name != "log"
    }


def test_a_slow_script_in_the_aof_does_not_block_replies(tmp_path: Path) -> None:
    slow = "redis.call('set', KEYS[1], 'y') for i = 1, 3000000 do redis.call('type', 'x') end"
    with running_node(tmp_path, *ON_DISK["append-only file"], "--busy-reply-threshold", "1") as node:
        node.stop()
        with next(node.directory.glob("*/*.incr.aof")).open("ab") as file:
            file.write(
                encode_command((b"SELECT", b"0")) + encode_command((b"EVAL", slow.encode(), b"1", b"x"))
            )
        node.launch()
        wait_until(lambda: "Slow script detected" in node.log, "the slow script is logged")
        assert refusal(node, "GET", "x").startswith("LOADING")
        with pytest.raises(ConnectionError):
            node.ask("SHUTDOWN", "NOSAVE")
        assert node.process is not None
        assert node.process.wait(DEADLINE_SECONDS) == 0


def test_a_replica_waits_for_a_primary_that_is_loading(tmp_path: Path) -> None:
    with running_nodes(tmp_path, 2, *DEBUG) as (primary, replica):
        digest = restart_slowly(primary)
        replica.ask("REPLICAOF", HOST, primary.port)
        wait_until(lambda: "LOADING Redis is loading" in replica.log, "the replica got LOADING")
        assert replica.info("replication")["master_link_status"] == "down"
        primary.ask("CONFIG", "SET", "key-load-delay", 0)
        wait_until(lambda: replica.info("replication")["master_link_status"] == "up", "it follows")
        assert replica.ask("DEBUG", "DIGEST") == digest


def test_a_replica_that_loads_slowly_serves_what_it_had(tmp_path: Path) -> None:
    with running_nodes(tmp_path, 2, *DEBUG) as (primary, replica):
        primary.ask("DEBUG", "POPULATE", KEYS, "key", 100)
        replica.ask("SET", "old", "1")
        replica.ask("CONFIG", "SET", "key-load-delay", 1000000)
        replica.ask("REPLICAOF", HOST, primary.port)
        wait_until(lambda: replica.info("persistence")["async_loading"] == "1", "it is loading")
        assert replica.ask("GET", "old") == "1"
        assert replica.ask("DBSIZE") == 1
        replica.ask("CONFIG", "SET", "key-load-delay", 0)
        wait_until(lambda: replica.info("replication")["master_link_status"] == "up", "it follows")
        assert replica.ask("DBSIZE") == KEYS
        assert replica.ask("GET", "old") is None


def test_debug_reload_and_loadaof_reply_after_loading(tmp_path: Path) -> None:
    with running_node(tmp_path, "--appendonly", "yes", *DEBUG) as node:
        node.ask("DEBUG", "POPULATE", KEYS, "key", 100)
        node.ask("SET", "written", "1")
        node.ask("SAVE")
        digest = node.ask("DEBUG", "DIGEST")
        for args in (("DEBUG", "RELOAD", "NOSAVE"), ("DEBUG", "LOADAOF")):
            assert node.ask(*args) == "OK"
            assert node.info("persistence")["loading"] == "0"
            if args[1] == "RELOAD":
                assert node.ask("DEBUG", "DIGEST") == digest
            assert node.ask("GET", "written") == "1"


def test_debug_loadaof_without_a_file_does_not_leave_the_node_loading(tmp_path: Path) -> None:
    with running_node(tmp_path, *DEBUG) as node:
        node.ask("DEBUG", "LOADAOF")
        assert node.ask("DBSIZE") == 0


@pytest.mark.parametrize("kept", ON_DISK)
def test_a_small_dataset_is_loaded_before_the_first_reply(tmp_path: Path, kept: str) -> None:
    with running_node(tmp_path, *ON_DISK[kept], *DEBUG) as node:
        node.ask("DEBUG", "POPULATE", KEYS, "key", 100)
        node.ask("BGREWRITEAOF")
        wait_until(lambda: node.info("persistence")["aof_rewrite_in_progress"] == "0", "it is rewritten")
        node.ask("SAVE")
        node.kill()
        node.launch()
        found = []
        wait_until(lambda: found.append(node.ask("DBSIZE")) or True, "it can be asked")
        assert found == [KEYS]
