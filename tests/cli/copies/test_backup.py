"""`shoal backup` while keys move between the snapshots of two shards."""

from __future__ import annotations

import errno
import os
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import trio

from shoal.cli.commands import backup, call
from shoal.cli.embedded import Cluster, Node
from shoal.cli.network.snapshot_download import save_snapshot
from shoal.cli.tasks import for_each
from tests.cli.conftest import Outcome, shoal
from tests.processes.nodes import wait_until

pytestmark = pytest.mark.processes

KEY, SLOT = "b", 3300
CONFIG = {"repl-diskless-sync-delay": 0, "cluster-node-timeout": 60_000}


@pytest.fixture
def pair() -> Iterator[Cluster]:
    with Cluster(primaries=2, replicas=0, config=CONFIG) as cluster:
        ask(cluster.nodes[0], "SET", KEY, "value")
        yield cluster


def ask(node: Node, *command: object) -> Any:
    with node.client() as client:
        return client.execute_command(*command)


def back_up(cluster: Cluster, directory: Path, *steps: Node | Callable[[], object]) -> Outcome:
    """Make the first attempt follow `steps`, which no pause must hold up. A node stands for its snapshot."""
    left = list(steps)

    async def save(address, credentials, path):
        while left and getattr(left[0], "port", None) != address.port:  # noqa: ASYNC110
            await trio.sleep(0.01)
        try:
            return await save_snapshot(address, credentials, path)
        finally:
            del left[:1]
            while left and callable(left[0]):
                await trio.to_thread.run_sync(left[0])
                del left[0]

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(backup, "save_snapshot", save)
        return shoal("backup", cluster.url, directory, "--replace", *["--no-pause"] * bool(steps))


def restored(directory: Path, *options: str) -> bytes | None:
    with Cluster(primaries=1, replicas=0) as cluster:
        shoal("restore", cluster.url, directory, *options)
        return ask(cluster.nodes[0], "GET", KEY)


def open_slot(source: Node, target: Node) -> None:
    ask(target, "CLUSTER", "SETSLOT", SLOT, "IMPORTING", source.id)
    ask(source, "CLUSTER", "SETSLOT", SLOT, "MIGRATING", target.id)


def migrate(source: Node, target: Node, *options: str) -> None:
    ask(source, "MIGRATE", target.host, target.port, KEY, 0, 60_000, *options)


@pytest.mark.parametrize("comes_back", [False, True])
def test_a_slot_that_moves_between_two_snapshots_is_saved(pair, tmp_path, comes_back):
    source, target = pair.nodes
    steps = [target, lambda: pair.reshard(to=target, slots=[SLOT]), source]
    steps += [lambda: pair.reshard(to=source, slots=[SLOT])] * comes_back
    assert back_up(pair, tmp_path, *steps).status == 0
    assert restored(tmp_path) == b"value"


def test_a_key_that_moves_within_an_open_slot_is_saved(pair, tmp_path):
    source, target = pair.nodes
    open_slot(source, target)
    assert back_up(pair, tmp_path, target, lambda: migrate(source, target), source).status == 0
    assert restored(tmp_path) == b"value"


def test_a_node_that_has_left_the_cluster_replaces_no_backup(pair, tmp_path):
    target = pair.nodes[1]
    assert shoal("backup", f"{target.host}:{target.port}", tmp_path).status == 0
    ask(target, "CLUSTER", "RESET", "HARD")
    refused = shoal("backup", f"{target.host}:{target.port}", tmp_path, "--replace")
    assert refused.status == 1 and "was not replaced" in refused.err
    assert restored(tmp_path) == b"value"


def test_no_backup_is_replaced_while_the_target_of_moved_keys_is_down(pair, tmp_path):
    source, target = pair.nodes
    pair.reshard(to=source, slots=range(8192, 16384))
    assert back_up(pair, tmp_path).status == 0
    open_slot(source, target)
    migrate(source, target)
    pair.kill(target)
    refused = back_up(pair, tmp_path)
    assert refused.status == 1 and "was not replaced" in refused.err
    assert restored(tmp_path) == b"value"


def test_the_successor_of_a_primary_that_dies_is_saved(tmp_path):
    config = CONFIG | {"cluster-fast-failover": "no"}  # an election would race with the takeover
    with Cluster(primaries=2, replicas=1, config=config) as cluster:
        seed, other = cluster.nodes[:2]
        (replica,) = cluster.replicas_of(seed)

        def fail_over():
            cluster.kill(seed)
            ask(replica, "CLUSTER", "FAILOVER", "TAKEOVER")
            ask(replica, "SET", KEY, "value")

        assert back_up(cluster, tmp_path, other, fail_over, seed).status == 0
    assert restored(tmp_path) == b"value"


def test_a_backup_that_gives_up_leaves_the_previous_one_intact(pair, tmp_path, monkeypatch):
    source, target = pair.nodes
    assert back_up(pair, tmp_path).status == 0
    files = {path: path.read_bytes() for path in tmp_path.iterdir()}
    monkeypatch.setattr(backup, "_ATTEMPTS", 1)
    failed = back_up(pair, tmp_path, target, lambda: pair.reshard(to=target, slots=[SLOT]), source)
    assert failed.status == 1 and "nothing was saved" in failed.err
    assert {path: path.read_bytes() for path in tmp_path.iterdir()} == files


@pytest.mark.parametrize("failing", ["redis-node-*-{port}-*.rdb", "nodes.json"])
def test_a_failed_rename_leaves_no_mix_of_two_backups(pair, tmp_path, monkeypatch, failing):
    source, target = pair.nodes
    rename = Path.replace

    def rename_or_fail(path: Path, new: Path) -> Path:
        if new.match(failing.format(port=target.port)):
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        return rename(path, new)

    def assert_is_complete() -> None:
        ask(source, "FLUSHALL")
        ask(target, "FLUSHALL")
        done = shoal("restore", pair.url, tmp_path)
        assert ask(target, "GET", KEY) == b"value", done
        assert done.status == 0 and "WARNING" not in done.out, done

    assert back_up(pair, tmp_path).status == 0
    pair.reshard(to=target, slots=[SLOT])
    with monkeypatch.context() as patch:
        patch.setattr(Path, "replace", rename_or_fail)
        assert back_up(pair, tmp_path).status == 1
    assert_is_complete()

    monkeypatch.setattr(backup, "_ATTEMPTS", 1)
    failed = back_up(pair, tmp_path, target, lambda: pair.reshard(to=target, slots=[0]), source)
    assert "nothing was saved" in failed.err
    assert_is_complete()
    assert sorted(path.suffix for path in tmp_path.iterdir()) == [".json", ".rdb", ".rdb"]


@pytest.mark.parametrize(("seed", "options"), [(0, ["--replace"]), (1, [])])
def test_a_key_in_two_snapshots_gets_the_value_that_clients_saw(pair, tmp_path, seed, options):
    source, target = pair.nodes
    open_slot(source, target)
    migrate(source, target, "COPY")
    ask(source, "SET", KEY, "newer")
    assert shoal("backup", pair.nodes[seed].url, tmp_path).status == 0
    assert restored(tmp_path, *options) == b"newer"


def test_the_copy_that_a_source_has_not_deleted_yet_is_not_restored(pair, tmp_path, monkeypatch):
    monkeypatch.setattr(backup, "_MIGRATION_TIMEOUT", 0)
    source, target = pair.nodes
    pair.partition(source, target)  # only the bus, so the source never sees the target's claim
    ask(source, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", target.id)
    wait_until(lambda: ask(target, "DBSIZE"), "the target serves the key")
    ask(target, "DEL", KEY)
    assert back_up(pair, tmp_path).status == 0
    assert any(b"value" in path.read_bytes() for path in tmp_path.glob("*.rdb"))
    assert restored(tmp_path) is None


def test_call_warns_if_keys_move_meanwhile(pair, monkeypatch):
    async def move_and_call(nodes, work):
        migrate(*pair.nodes)
        return await for_each(nodes, work)

    open_slot(*pair.nodes)
    assert "WARNING" not in shoal("call", pair.url, "dbsize").out
    monkeypatch.setattr(call, "for_each", move_and_call)
    assert "may have missed keys" in shoal("call", pair.url, "dbsize").out
