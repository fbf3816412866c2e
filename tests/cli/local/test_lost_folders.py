"""`shoal up` and `shoal restart` replace nodes whose files are gone, and explain what stays down."""

from __future__ import annotations

import shlex
import shutil
from functools import partial

import pytest
import redis
import trio

from shoal.cli.commands import lost_folders
from shoal.cli.errors import CliError
from shoal.cli.local.state import require_state
from shoal.cli.local.unsaved import is_responsive
from tests.cli.conftest import HOST, SERVERS, ask, eventually, shoal
from tests.cli.local.local_clusters import Bench, files_in, read_document
from tests.cli.local.local_clusters import local as local
from tests.support.patience import DEADLINE_SECONDS, attempts
from tests.support.ports import free_ports

pytestmark = pytest.mark.processes

ONE_SHARD = ("--primaries", 1, "--replicas", 1)
KEYS = ("b", "c", "a")
"""One for each of three shards."""


def fill_and_stop(local, *options, password=None):
    login = ("-a", password) if password else ()
    local.succeeds("up", "--detach", *login, *options)
    with redis.RedisCluster(HOST, local.port, password=password) as client:
        for key in KEYS:
            client.set(key, key)
            client.execute_command("WAIT", 1, 30_000, target_nodes=client.get_node_from_key(key))
    local.succeeds("down")


def folder(local, index):
    return local.directory / str(local.port + index)


def roles(local, *login):
    shown = local.run("status", "--json", *login)
    assert shown.status == 0, shown
    return "".join(node["role"][0] for node in shown.document["nodes"])


def values(local, password=None):
    with redis.RedisCluster(HOST, local.port, password=password, decode_responses=True) as client:
        return tuple(client.get(key) for key in KEYS)


@pytest.mark.parametrize("program", SERVERS)
def test_up_replaces_most_primaries_and_keeps_keys_and_password(local, program, monkeypatch):
    local.server = program
    monkeypatch.setattr(local, "run", partial(Bench.run, local))  # in a process, which can start Redis
    fill_and_stop(local, password="secret")
    for index in (0, 1, 5):
        delete(folder(local, index))
    folder(local, 1).mkdir()
    started = local.succeeds("up", "--detach", "-a", "secret")
    assert f"Node {local.port + 3} takes over from {local.port}." in started
    assert started.count("A new node has taken its place") == 3
    assert (roles(local, "-a", "secret"), values(local, "secret")) == ("rrpppr", KEYS)
    assert "wants a password" in shoal("check", local.address(0)).err
    assert shoal("why", "cluster", local.address(0), "-a", "secret").status == 0


@pytest.mark.parametrize("kind", ["--durable", "--single-shard"])
def test_the_last_copy_of_three_is_enough(local, kind):
    fill_and_stop(local, "--primaries", 1, kind)
    for index in (0, 1):
        delete(folder(local, index))
    done = local.run("up", "--ensure")
    is_unproven = kind == "--durable"  # that replica restarts without an offset
    assert (done.status, "whether it had missed writes" in done.out) == (is_unproven, is_unproven), done
    assert (roles(local), values(local)) == ("rrp", KEYS)


def test_a_shard_without_a_copy_waits_for_its_files_or_for_consent(local, tmp_path):
    fill_and_stop(local)
    kept = folder(local, 1).rename(tmp_path / "kept")
    delete(folder(local, 4))
    refusal = local.run("up", "--detach")
    assert "The nodes keep running" in refusal.err and "shoal restart" not in refusal.out + refusal.err
    why = shoal("why", "cluster", local.address(0), "--json").document
    assert [each["cause"] for each in why["findings"] if not each["is_symptom"]] == ["files-lost"]
    assert why["command"].startswith("shoal up --ensure")
    assert "no running node has the keys" in local.fails("up", "--ensure")
    kept.rename(folder(local, 1))
    assert shoal(*shlex.split(why["command"])[1:]).status == 0
    assert (roles(local), values(local)) == ("ppprrr", KEYS)

    local.succeeds("down")
    for index in (1, 4):
        delete(folder(local, index))
    accept_loss(local.run("up", "--detach"))
    assert (roles(local), values(local)) == ("ppprrr", ("b", None, "a"))


def delete(path):
    """Delete a folder, although a running node may create a file there meanwhile."""
    for _ in attempts():
        shutil.rmtree(path, ignore_errors=True)
        if not path.exists():
            return
    raise AssertionError(f"{path} is still there")


def accept_loss(refusal):
    _, advice = refusal.err.split("Otherwise give up")
    for line in advice.splitlines():
        if line.strip().startswith("shoal "):
            assert shoal(*shlex.split(line)[1:]).status == 0, line


def test_a_replica_that_lacks_writes_takes_over_only_with_consent(local, tmp_path):
    fill_and_stop(local)
    local.succeeds("up", "--detach")
    assert local.on_node("stop", 4).status == 0
    with redis.RedisCluster(HOST, local.port) as client:
        client.set("c", "newer")
    local.succeeds("down")
    kept = folder(local, 1).rename(tmp_path / "kept")
    assert "bytes of writes" in local.fails("up", "--detach")
    shutil.copytree(kept, folder(local, 1))
    local.succeeds("up", "--ensure")
    assert values(local) == ("b", "newer", "a")

    assert local.on_node("stop", 4).status == 0
    with redis.RedisCluster(HOST, local.port) as client:
        client.set("c", "newest")
    local.succeeds("down")
    delete(folder(local, 1))
    accept_loss(local.run("up", "--detach"))
    assert (roles(local), values(local)) == ("prprpr", ("b", "newer", "a"))

    local.succeeds("down")
    delete(folder(local, 1))
    kept.rename(folder(local, 1))
    assert "Move it away" in str(local.run("up", "--detach", "--json").document["errors"])


def test_restart_replaces_a_node_and_finishes_an_interrupted_replacement(local, monkeypatch):
    async def fail(*_):
        raise CliError("interrupted")

    fill_and_stop(local, *ONE_SHARD)
    delete(folder(local, 0))
    assert "all other nodes must run" in local.on_node("restart", 0).err
    assert local.on_node("restart", 1).status == 0
    with monkeypatch.context() as patch:
        patch.setattr(lost_folders, "replace_lost_node", fail)
        assert "interrupted" in local.on_node("restart", 0).err
    assert local.on_node("restart", 0).status == 0
    local.succeeds("up", "--ensure")
    assert (roles(local), local.ask("DBSIZE")) == ("rp", len(KEYS))
    assert len(local.ask("CLUSTER NODES")) == 2


def test_a_cluster_with_a_lost_node_moves_to_other_ports(local):
    fill_and_stop(local, *ONE_SHARD)
    delete(folder(local, 0))
    local.port = free_ports(2)[0]
    local.succeeds("up", "--detach")
    assert (roles(local), values(local)) == ("rp", KEYS)


def test_data_without_an_identity_is_not_overwritten(local):
    fill_and_stop(local, *ONE_SHARD)
    (folder(local, 0) / "nodes.conf").unlink()
    before = files_in(folder(local, 0))
    assert f"node {local.port} has data, but" in local.fails("up", "--detach")
    assert files_in(folder(local, 0)) == before

    local.succeeds("down")
    for index in (0, 1):
        delete(folder(local, index))
    assert "the files of all nodes are gone" in local.fails("up", "--detach")


def test_a_standalone_server_does_not_start_without_its_files(local):
    local.succeeds("up", "--detach", "--standalone")
    local.succeeds("down")
    delete(folder(local, 0))
    assert "the files of this server are gone" in local.fails("up", "--detach")
    local.succeeds("down", "--delete")
    local.succeeds("up", "--detach", "--standalone")


def test_restart_keeps_the_only_copy_in_memory(local):
    local.succeeds("up", "--detach", "--primaries", 1, "--replicas", 0)
    delete(folder(local, 0))
    assert "shoal backup" in local.on_node("restart").err
    assert local.ask("PING")


def test_restart_keeps_a_node_without_a_folder_until_a_peer_can_save_its_keys(local):
    local.succeeds("up", "--detach", *ONE_SHARD)
    assert local.on_node("stop", 1).status == 0
    delete(folder(local, 0))
    assert "shoal up --ensure" in local.on_node("restart", 0).err
    assert local.ask("PING")
    assert local.on_node("restart", 1).status == 0
    delete(folder(local, 1))
    assert "shoal backup" in local.on_node("restart", 0).err
    assert local.ask("PING")


def test_a_stalled_cluster_is_explained_and_keeps_running(local, monkeypatch):
    fill_and_stop(local, *ONE_SHARD)
    monkeypatch.setattr("shoal.cli.local.startup.until_stalled", stall_once_all_answer)
    for options in (("--detach", "--", "--masteruser", "nobody", "--masterauth", "wrong"), ("--ensure",)):
        failed = local.run("up", *options)
        assert (failed.status, "made no progress" in failed.err) == (1, True)
        assert f"[ERR] {local.address(1)} " in failed.out and "masterauth" in failed.out
    assert len(require_state(local.directory).alive) == 2
    assert "--masteruser" in require_state(local.directory).directives


async def stall_once_all_answer(addresses, *_):
    for address in addresses:
        while True:
            if await is_responsive(address):
                break
            await trio.sleep(0.05)


def test_in_the_foreground_it_leaves_the_lock_to_the_remedies_and_ends_with_1(local):
    fill_and_stop(local, *ONE_SHARD)
    (folder(local, 1) / "nodes.conf").unlink()
    with local.start_in_foreground() as process:
        try:
            assert not read_document(process)["ok"]
            delete(folder(local, 1))
            local.succeeds("up", "--ensure")
            assert ask(local.address(1), "DBSIZE") == len(KEYS)
        finally:
            process.terminate()
        assert process.wait(DEADLINE_SECONDS) == 1
    assert not require_state(local.directory).alive


def test_why_advises_to_resume_a_paused_node(local):
    local.succeeds("up", "--detach", *ONE_SHARD)
    assert local.on_node("pause", 1).status == 0
    try:
        eventually(
            lambda: any("fail" in each["flags"] for each in local.ask("CLUSTER NODES").values()), "it fails"
        )
        why = shoal("why", "cluster", local.address(0), "--json").document
        assert (why["command"], why["loses_data"]) == (f"shoal resume {local.port + 1}", False)
        assert shoal(*shlex.split(why["command"])[1:], "--dir", local.directory).status == 0
        eventually(lambda: shoal("why", "cluster", local.address(0)).status == 0, "the node is back")
    finally:
        local.on_node("resume", 1)


def test_scale_names_the_way_around_a_dead_replica(local):
    local.succeeds("up", "--detach", *ONE_SHARD)
    local.on_node("kill", 1)
    advice = local.fails("scale", "--replicas", 0).partition("shoal del-node ")[2]
    assert shoal("del-node", *advice.split()).status == 0
    local.succeeds("scale", "--replicas", 0)
