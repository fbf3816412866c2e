"""Arrays travel between processes, and a server that cannot read them is refused."""

from __future__ import annotations

import json
from pathlib import Path

import hiredis
import pytest

from shoal.cluster.slots import key_slot
from tests.processes import local_cluster
from tests.processes.compatibility.servers import PROGRAMS, REAL
from tests.processes.compatibility.transfers import (
    catch_up,
    follow,
    restart_from_files,
    rewrite,
    run,
    two_nodes,
    wait_for_log,
)
from tests.processes.nodes import HOST, Node, form_cluster, running_node, running_nodes, wait_until
from tests.support import peers

pytestmark = [pytest.mark.processes, peers.needs(*REAL.values())]

LAST = (1 << 64) - 2
KEYS = ("{b}large", "{b}sparse", "{b}ring")


def fill(node: Node) -> list[object]:
    node.ask("ARINSERT", "{b}large", *(f"element {number}" for number in range(6000)))
    run(node, f"ARMSET {{b}}sparse 3 1.5 {LAST} -7", f"ARSEEK {{b}}sparse {LAST + 1}")
    run(node, "ARRING {b}ring 3 a b c d", "EXPIRE {b}large 9000")
    return contents(node)


def contents(node: Node) -> list[object]:
    return [
        (node.ask("ARSCAN", key, 0, LAST), node.ask("ARNEXT", key), node.ask("TTL", key) > 0) for key in KEYS
    ]


def shoal(*arguments: object) -> str:
    done = local_cluster.shoal(*arguments)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.mark.parametrize("names", [("shoal", "redis 8.8"), ("redis 8.8", "shoal"), ("shoal", "shoal")])
def test_replication_and_files_carry_arrays(tmp_path: Path, names: tuple[str, str]) -> None:
    with two_nodes(tmp_path, *names) as (source, target):
        run(source, "CONFIG SET repl-diskless-sync-delay 0")
        fill(source)
        follow(target, source)
        run(source, "ARRING {b}ring 5 e", "ARDELRANGE {b}large 100 900")
        catch_up(target, source)
        run(target, "REPLICAOF NO ONE", "SAVE")
        assert contents(target) == contents(source)
        assert (target.directory / "dump.rdb").read_bytes().startswith(b"REDIS0014")
        shoal("check-rdb", target.directory / "dump.rdb")
        for preamble in ("yes", "no"):
            rewrite(source, preamble)
            shoal("check-aof", source.directory / "appendonlydir/appendonly.aof.manifest")
            restart_from_files(target, source)
            assert contents(target) == contents(source)


def test_valkey_gets_no_copy_until_the_arrays_are_gone(tmp_path: Path) -> None:
    with two_nodes(tmp_path, "shoal", "valkey 9.1") as (ours, valkey):
        run(ours, "CONFIG SET repl-diskless-sync-delay 0", "ARSET a 0 x")
        with pytest.raises(hiredis.ReplyError, match="payload version"):
            ours.ask("MIGRATE", HOST, valkey.port, "a", 0, 9000)
        valkey.ask("REPLICAOF", HOST, ours.port)
        wait_for_log(ours, "such as arrays, which the replica cannot read")
        assert ours.ask("DEL", "a") == 1
        catch_up(valkey, ours)


def test_migrations_and_backups_carry_arrays(tmp_path: Path) -> None:
    with running_nodes(tmp_path, 2, "--cluster-enabled", "yes") as nodes:
        form_cluster(nodes, 2)
        (first, second), slot = nodes, key_slot(b"b")
        ids, expected = [node.ask("CLUSTER", "MYID") for node in nodes], fill(first)
        shoal("backup", first.address, tmp_path / "backup")
        run(first, "FLUSHALL")
        shoal("restore", first.address, tmp_path / "backup", "--yes")
        assert contents(first) == expected
        assert "has 6000 elements" in shoal("cli", "-p", first.port, "--bigkeys")
        run(first, "FLUSHALL")
        with running_node(tmp_path / "redis", command=PROGRAMS["redis 8.8"]) as redis:
            fill(redis)
            shoal("import", first.address, "--from", redis.address)
        run(first, f"CLUSTER MIGRATESLOTS SLOTSRANGE {slot} {slot} NODE {ids[1]}")
        wait_until(lambda: not first.ask("CLUSTER", "COUNTKEYSINSLOT", slot), "the slot has moved")
        assert contents(second) == expected
        run(second, "SAVE")
        run(first, f"CLUSTER SETSLOT {slot} IMPORTING {ids[1]}")
        run(second, f"CLUSTER SETSLOT {slot} MIGRATING {ids[0]}")
        second.ask("MIGRATE", HOST, first.port, "", 0, 30_000, "KEYS", *KEYS)
        run(first, f"CLUSTER SETSLOT {slot} NODE {ids[0]}", "SAVE")
        assert contents(first) == expected
        assert all((node.directory / "dump.rdb").read_bytes().startswith(b"REDIS0014") for node in nodes)


def test_fix_tells_arrays_apart_by_their_cursors(tmp_path: Path) -> None:
    with running_nodes(tmp_path, 2, "--cluster-enabled", "yes", "--enable-debug-command", "yes") as nodes:
        form_cluster(nodes, 2)
        first, second = nodes
        run(first, "ARSET {b}same 0 x", "ARSET {b}other 0 x")
        run(second, f"CLUSTER SETSLOT {key_slot(b'b')} IMPORTING {first.ask('CLUSTER', 'MYID')}")
        run(second, "ASKING", "ARSET {b}same 0 x", "ASKING", "ARINSERT {b}other x")
        report = json.loads(shoal("fix", first.address, "--yes", "--force", "--json"))
        assert [conflict["key"] for conflict in report["conflicts"]] == ["{b}other"]
