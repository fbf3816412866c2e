"""`shoal info`, `call`, `backup` and `restore` on nodes that are not in cluster mode."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.cli.conftest import shoal
from tests.processes.nodes import Node, running_cluster, running_node, running_nodes, wait_until
from tests.support.peers import REDIS7_SERVER, REDIS88_SERVER, STACK74_SERVER, VALKEY9_SERVER, needs
from tests.support.ports import HOST, free_port

pytestmark = pytest.mark.processes

QUICK_SYNC = ("--repl-diskless-sync-delay", "0")
LIBRARY = "#!lua name=mine\nredis.register_function('one', function() return 1 end)"
LATER = 1 << 42
BASICS = {
    f"SET a 1 PXAT {LATER}": ("PEXPIRETIME a", LATER),
    "RPUSH b x y": ("LRANGE b 0 -1", ["x", "y"]),
}
EXPIRING_FIELDS = {
    "HSET h f v": ("HGET h f", "v"),
    f"HPEXPIREAT h {LATER} FIELDS 1 f": ("HPEXPIRETIME h FIELDS 1 f", [LATER]),
}
LONG_ENTRY = {f"XADD s 1-1 f {'v' * 16378}": ("XREVRANGE s + -", [["1-1", ["f", "v" * 16378]]])}
MODULES = {
    "FT.CREATE teas ON JSON SCHEMA $.kind AS kind TAG": ("FT._LIST", ["teas"]),
    "FT.ALIASADD drinks teas": ("FT.SEARCH drinks @kind:{green} NOCONTENT", [1, "tea"]),
    "FT.SYNUPDATE teas hot chai": ("FT.SYNDUMP teas", ["chai", ["hot"]]),
    'JSON.SET tea $ {"kind":"green"}': ("JSON.GET tea .kind", '"green"'),
    "BF.ADD seen x": ("BF.EXISTS seen x", 1),
    "TS.CREATE {t}all": ("TS.ADD {t}all 1 5", 1),
    "TS.CREATE {t}max": ("TS.ADD {t}all 11 1", 11),
    "TS.CREATERULE {t}all {t}max AGGREGATION MAX 10": ("TS.RANGE {t}max - +", [[0, "5"]]),
}


@pytest.fixture(scope="module")
def pair(tmp_path_factory) -> Iterator[list[Node]]:
    with running_nodes(tmp_path_factory.mktemp("pair"), 2, *QUICK_SYNC) as (primary, replica):
        replica.ask("REPLICAOF", HOST, primary.port)
        wait_until(lambda: "state=online" in primary.ask("INFO", "replication"), "the replica follows")
        yield [primary, replica]


@pytest.fixture
def primary(pair) -> Node:
    empty(pair[0])
    return pair[0]


def empty(node: Node) -> None:
    if "teas" in str(shoal("call", node.address, "FT._LIST").out):
        node.ask("FT.DROPINDEX", "teas")
    node.ask("FLUSHALL")
    node.ask("FUNCTION", "FLUSH")


def fill(node: Node, data) -> None:
    for command in data:
        node.ask(*command.split())
    node.ask("FUNCTION", "LOAD", LIBRARY)
    node.ask("EVAL", "redis.call('SELECT', 9); redis.call('SET', 'a', 'nine')", 0)


def assert_holds(node: Node, data, *, with_other_database: bool = True) -> None:
    assert [node.ask(*query.split()) for query, _ in data.values()] == [reply for _, reply in data.values()]
    assert node.ask("FCALL", "one", 0) == 1
    if with_other_database:
        assert node.ask("EVAL", "redis.call('SELECT', 9); return redis.call('GET', 'a')", 0) == "nine"


def test_info_shows_databases_and_replicas(primary, pair):
    fill(primary, BASICS)
    assert shoal("info", "-p", primary.port).lines == [
        f"{primary.address} is a standalone server: a primary, with 1 replica.",
        "   db0: 2 keys",
        "   db9: 1 key",
        f"   replica {pair[1].address}: online",
        "[OK] 3 keys in 2 databases.",
    ]
    report = shoal("info", pair[1].port, "--json").document
    assert (report["ok"], report["role"], report["primary"]) == (True, "replica", str(primary.address))


def test_a_replica_without_its_primary_fails_info_and_gives_no_backup(tmp_path):
    with running_node(tmp_path / "node", "--replicaof", HOST, str(free_port())) as node:
        assert shoal("info", node.address).status == 1
        assert shoal("backup", node.address, tmp_path / "backup").status == 1
        assert not any((tmp_path / "backup").iterdir())


def test_a_write_is_called_on_the_primary_and_never_through_a_replica(primary, pair):
    primary.ask("SET", "key", 1)
    for options in ((), ("--only-primaries",), ("--only-replicas",)):
        assert shoal("call", *options, pair[1].address, "FLUSHALL").status == 1
    assert primary.ask("DBSIZE") == 1
    done = shoal("call", primary.address, "FLUSHALL")
    assert (done.status, primary.ask("DBSIZE")) == (0, 0)
    assert f"{pair[1].address}: (replicated from its primary)" in done.lines


def test_call_leaves_out_another_server_at_the_address_of_a_replica(primary, pair, tmp_path):
    def announce(port: int) -> None:
        pair[1].ask("CONFIG", "SET", "replica-announce-port", port)
        primary.ask("CLIENT", "KILL", "TYPE", "replica")
        listed = f"port={port or pair[1].port},state=online"
        wait_until(lambda: listed in primary.ask("INFO", "replication"), "the replica is back")

    with running_node(tmp_path) as stranger:
        stranger.ask("SET", "key", 1)
        announce(stranger.port)
        done = shoal("call", primary.address, "FLUSHALL")
        announce(0)
        assert ("has no copy of" in done.out, stranger.ask("DBSIZE")) == (True, 1)


def test_a_backup_from_a_replica_is_restored_into_the_primary(primary, pair, tmp_path):
    data = BASICS | EXPIRING_FIELDS | MODULES
    fill(primary, data)
    primary.ask("SET", "last", 1)
    wait_until(lambda: pair[1].ask("EXISTS", "last"), "the replica has everything")
    assert shoal("backup", pair[1].address, tmp_path).status == 0
    assert "holds a backup" in shoal("backup", primary.address, tmp_path).err
    empty(primary)
    assert f"into its primary, {primary.address}" in shoal("restore", pair[1].address, tmp_path).err
    assert shoal("restore", primary.address, tmp_path).lines[-1] == "[OK] Restored 9 keys and 1 search index."
    assert_holds(primary, data)


def test_backups_go_from_a_standalone_to_a_cluster_and_back(primary, tmp_path):
    fill(primary, BASICS)
    assert shoal("backup", primary.address, tmp_path / "backup").status == 0
    with running_cluster(tmp_path / "cluster", 2, 0, *QUICK_SYNC) as nodes:
        refused = shoal("restore", nodes[0].address, tmp_path / "backup")
        assert (refused.status, [node.ask("DBSIZE") for node in nodes]) == (1, [0, 0])
        assert "has keys in db9" in refused.err and "leaves out 1 key." in refused.err
        done = shoal("restore", nodes[0].address, tmp_path / "backup", "--force")
        assert (done.status, [node.ask("DBSIZE") for node in nodes]) == (0, [1, 1])
        done = shoal("backup", nodes[0].address, tmp_path / "backup", "--replace")
        assert (done.status, done.out.count("standalone.rdb is of an earlier backup")) == (0, 1)
    empty(primary)
    assert shoal("restore", primary.address, tmp_path / "backup").lines[-1] == "[OK] Restored 2 keys."
    assert_holds(primary, BASICS, with_other_database=False)


@pytest.mark.peers
@pytest.mark.parametrize(
    ("program", "data"),
    [
        pytest.param(program, BASICS | LONG_ENTRY | more, id=name, marks=needs(program))
        for name, program, more in (
            ("redis7", REDIS7_SERVER, {}),
            ("redis88", REDIS88_SERVER, EXPIRING_FIELDS),
            ("valkey9", VALKEY9_SERVER, EXPIRING_FIELDS),
            ("stack74", STACK74_SERVER, MODULES),
        )
    ],
)
def test_a_real_server_is_backed_up_and_restored(program, data, tmp_path):
    with running_node(tmp_path / "node", *QUICK_SYNC, command=(str(program),)) as node:
        fill(node, data)
        assert shoal("backup", node.address, tmp_path / "backup").status == 0
        empty(node)
        done = shoal("restore", node.address, tmp_path / "backup")
        assert done.status == 0, done
        assert_holds(node, data)


def test_commands_that_need_a_cluster_do_not_advise_turning_a_standalone_into_one(primary):
    for command in ("check", "fix", "rebalance"):
        tried = shoal(command, primary.address)
        assert (tried.status, "needs a cluster" in tried.err) == (1, True)
        assert "cluster-enabled" not in tried.err
    assert "Leave a node that plain clients use" in shoal("create", primary.address).err
