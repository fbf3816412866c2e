"""The commands for a local cluster keep its data, and touch only what they made."""

from __future__ import annotations

import json
import shutil
from unittest.mock import AsyncMock

import pytest

from shoal.cli.commands import up
from shoal.cli.errors import CliError
from shoal.cli.local import single_nodes
from shoal.cli.local.directives import merge, without_secrets
from shoal.cli.local.state import load_state, require_state
from shoal.support.processes import ProcessIdentity
from tests.cli.conftest import SHOAL_SERVER, client, shoal, shoal_process
from tests.cli.local.local_clusters import (
    ALONE,
    AOF,
    FIRST_FIELDS,
    LATER_FIELDS,
    files_in,
    node_timeout,
)
from tests.cli.local.local_clusters import local as local
from tests.processes.nodes import wait_until

pytestmark = pytest.mark.processes


def test_the_keys_survive_each_change_of_persistence(local):
    starts = [(), AOF, (), ("--", "--appendonly", "no"), AOF, ("--forget-directives",), ()]
    for count, (options, has_aof) in enumerate(zip(starts, [0, 1, 1, 0, 1, 0, 0], strict=True), 1):
        local.succeeds("up", *ALONE, *options)
        assert local.ask("INCR", "starts") == count
        assert local.ask("INFO")["aof_enabled"] == has_aof
        if has_aof:  # only the AOF has the last write then
            assert local.on_node("kill").status == 0
        local.succeeds("down")
    local.succeeds("down", "--delete")
    assert not local.directory.exists()


def test_an_aof_that_config_set_turned_off_is_not_loaded_over_a_newer_snapshot(local):
    local.succeeds("up", *ALONE, *AOF)
    local.ask("CONFIG", "SET", "appendonly", "no")
    local.ask("SET", "key", "value")
    local.succeeds("down")
    local.succeeds("up", "--detach")
    assert (local.ask("GET", "key"), local.ask("INFO")["aof_enabled"]) == ("value", 1)
    assert not list(local.home.rglob("*.off"))
    local.ask("CONFIG", "SET", "appendonly", "no")
    local.succeeds("down", "--delete")
    assert not local.directory.exists()


def test_a_restart_keeps_the_keys_when_the_configuration_file_turns_the_aof_on(local):
    local.succeeds("up", *ALONE)
    local.ask("SET", "key", "value")
    with (local.home / "server.conf").open("a") as file:
        file.write("appendonly yes\n")
    assert local.on_node("restart").status == 0
    assert (local.ask("GET", "key"), local.ask("INFO")["aof_enabled"]) == ("value", 1)


def configure(local, line: str) -> None:
    with (local.home / "server.conf").open("a") as file:
        file.write(f"{line}\n")


def test_an_aof_that_the_configuration_file_turned_off_is_not_loaded_when_it_turns_it_on_again(local):
    local.succeeds("up", *ALONE)
    for count, value in enumerate(["yes", "no", "yes"], 1):
        assert local.ask("INCR", "starts") == count
        configure(local, f"appendonly {value}")
        assert local.on_node("restart").status == 0
    assert (local.ask("GET", "starts"), local.ask("INFO")["aof_enabled"]) == ("3", 1)
    assert not list(local.home.rglob("*.off"))


def test_the_aof_of_a_single_rewrite_is_not_loaded_over_a_newer_snapshot(local):
    local.succeeds("up", *ALONE)
    local.ask("BGREWRITEAOF")
    wait_until(lambda: not local.ask("INFO")["aof_rewrite_in_progress"], "the end of the rewrite")
    local.ask("SET", "key", "value")
    configure(local, "appendonly yes")
    assert local.on_node("restart").status == 0
    assert (local.ask("GET", "key"), local.ask("INFO")["aof_enabled"]) == ("value", 1)


def test_a_start_that_fails_while_it_turns_the_aof_on_keeps_the_writes_since(local, monkeypatch):
    async def write_and_fail(cluster, links, credentials):
        (link,) = links.values()
        await link.call("INCR", "count")
        raise CliError("interrupted")

    local.succeeds("up", *ALONE)
    local.ask("INCR", "count")
    local.succeeds("down")
    with monkeypatch.context() as patch:
        patch.setattr(up, "read_banner", write_and_fail)
        assert "interrupted" in local.fails("up", "--detach", *AOF, "--save", "")
    local.succeeds("up", "--detach", *AOF, "--save", "")
    assert local.ask("GET", "count") == "2"
    with client(local.address(0)) as connection:
        assert connection.config_get("shutdown-on-sigterm") == {"shutdown-on-sigterm": "default"}


def test_an_interrupted_restart_that_turns_the_aof_on_accepts_no_write_without_it(local, monkeypatch):
    wait_until_loaded = single_nodes._wait_until_loaded

    async def wait_and_fail(address, credentials):
        await wait_until_loaded(address, credentials)
        raise CliError("interrupted")

    local.succeeds("up", "--detach", "--standalone")
    local.ask("INCR", "count")
    configure(local, 'appendonly yes\nsave ""\nshutdown-on-sigterm now')
    with monkeypatch.context() as patch:
        patch.setattr(single_nodes, "_wait_until_loaded", wait_and_fail)
        assert local.on_node("restart").status == 1
    assert local.ask("INCR", "count") == 2
    assert local.on_node("restart").status == 0
    assert local.ask("GET", "count") == "2"


def test_the_aof_that_a_refused_start_has_prepared_is_not_loaded_later(local):
    local.succeeds("up", "--detach", "--standalone")
    local.succeeds("down")
    assert "no-such" in local.fails("up", "--detach", *AOF, "--no-such", "1")
    local.succeeds("up", "--detach")
    local.ask("SET", "key", "value")
    configure(local, "appendonly yes")
    assert local.on_node("restart").status == 0
    assert local.ask("GET", "key") == "value"
    local.succeeds("down", "--delete")
    assert not local.directory.exists()


def test_directives_are_remembered_and_printed_unless_they_were_refused(local):
    local.succeeds("up", *ALONE, "--node-timeout", 6000, "--", "--maxmemory", "100mb")
    assert shoal("set-timeout", local.address(0), 4000).status == 0
    local.succeeds("down")
    assert "no-such" in local.fails("up", "--detach", "--", "--no-such", "1")
    assert "would ignore" in local.fails("up", "--detach", "--", "--dbfilename", "other.rdb")
    assert "directives --maxmemory 100mb --hz 20\n" in local.succeeds("up", "--detach", "--", "--hz", 20)
    assert (local.ask("INFO")["maxmemory"], node_timeout(local)) == (100 << 20, "4000")


def test_a_directive_replaces_all_of_its_name_and_passwords_are_not_shown():
    remembered = ["--save", "1", "2", "--masterauth", "secret", "--SAVE 3 4"]
    assert without_secrets(merge(remembered, ["--save", ""])) == ["--masterauth", "...", "--save", ""]
    assert without_secrets(["--cluster-secret", "s" * 16]) == ["--cluster-secret", "..."]


def test_a_directive_in_the_wrong_place_is_explained(local):
    assert "maxmemory is not a directive" in local.fails("up", "--", "maxmemory", "100mb")
    refused = shoal_process(*local.argv("up", "--maxmemory", "100mb"))
    assert refused.status == 2 and "goes after --" in refused.err


def test_up_takes_over_no_folder_that_holds_files(local):
    local.home.mkdir(parents=True)
    (local.home / "nodes.conf").write_text("of another cluster")
    assert "did not make it" in local.fails("up", *ALONE)
    assert "no cluster in" in local.fails("down", "--delete")
    assert files_in(local.directory) == {f"{local.port}/nodes.conf": b"of another cluster"}


def test_a_foreign_folder_that_an_earlier_version_recorded_is_neither_reset_nor_deleted(local):
    local.succeeds("up", *ALONE)
    local.ask("SET", "key", "value")
    identity = local.ask("CLUSTER MYID")
    local.succeeds("down")
    local.downgrade_record(LATER_FIELDS, formed=False)
    assert "keys of another cluster" in local.fails("up", *ALONE)
    (local.home / "redis.conf").touch()
    assert "may not have made" in local.fails("up", *ALONE)
    assert "Kept" in local.succeeds("down", "--delete")
    kept = files_in(local.home)
    assert identity.encode() in kept["nodes.conf"] and b"value" in kept["dump.rdb"]


@pytest.mark.parametrize("fields", [FIRST_FIELDS, LATER_FIELDS])
def test_the_folder_of_an_earlier_version_starts_and_is_deleted(local, fields):
    local.succeeds("up", *ALONE, *AOF, "--save", "")
    local.ask("SET", "key", "value")
    local.downgrade_record(fields)
    local.succeeds("down")
    if fields == FIRST_FIELDS:
        (local.home / "server.conf").unlink()
    local.succeeds("up", "--detach")
    assert local.ask("GET", "key") == "value"
    local.downgrade_record(fields)
    local.succeeds("down", "--delete")
    assert not local.directory.exists()


def test_delete_keeps_the_files_of_the_user(local):
    local.succeeds("up", *ALONE, "--tls", *AOF)
    mine = dict.fromkeys((f"{local.port}/dump.rdb.old", f"{local.port}/appendonlydir/a", "tls/b"), b"mine")
    for name, data in mine.items():
        (local.directory / name).write_bytes(data)
    assert shoal("down", "--dir", local.directory, "--port", local.port + 1, "--delete").status == 1
    assert f"Kept {local.home}" in local.succeeds("down", "--delete")
    assert files_in(local.directory) == mine


@pytest.mark.parametrize("words", [("down", "--delete", "--dir"), ("kill", 7000, "--dir"), ("backup", 1)])
def test_an_empty_path_selects_no_default(words, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    with pytest.raises(SystemExit, match="2"):
        shoal(*words, "")


def test_a_copy_of_a_folder_does_not_control_the_original_but_a_renamed_one_does(local, tmp_path):
    local.succeeds("up", *ALONE)
    copy = shutil.copytree(local.directory, tmp_path / "copy")
    assert shoal("status", "--dir", copy).status == shoal("kill", local.port, "--dir", copy).status == 1
    assert shoal("down", "--dir", copy, "--delete").status == 0
    assert local.ask("PING")
    local.ask("CONFIG", "SET", "save", "")
    assert "Stopped 1 node" in shoal("down", "--dir", local.directory.rename(copy)).out


def test_another_cluster_on_the_same_port_is_not_taken_for_this_one(local, tmp_path):
    local.succeeds("up", *ALONE)
    local.succeeds("down")
    assert "was not running" in local.on_node("stop").out
    assert shoal("up", *ALONE, "--port", local.port, "--dir", tmp_path / "other").status == 0
    assert "another server uses its port" in local.fails("status")
    assert [local.on_node(action).status for action in ("kill", "stop", "pause", "restart")] == [1] * 4
    assert local.ask("PING")


def test_status_without_the_password_says_so(local):
    local.succeeds("up", *ALONE, "-a", "secret")
    said = local.fails("status")
    assert "wants a password" in said and "down" not in said


@pytest.mark.parametrize("directives", [("--", "--loglevel", "nothing"), ("--", "--logfile", "/dev/null")])
def test_a_node_that_cannot_save_is_not_killed(local, monkeypatch, directives):
    monkeypatch.setattr("shoal.cli.local.nodes.STOP_TIMEOUT", 1.5)
    monkeypatch.setattr("shoal.cli.local.nodes.EXIT_SECONDS", 0.5)
    local.succeeds("up", *ALONE, *directives)
    local.ask("SET", "key", "value")
    (local.home / "dump.rdb").mkdir()
    assert "cannot save its data" in local.fails("down")
    assert local.ask("GET", "key") == "value"


@pytest.mark.parametrize("command", ["down", "stop"])
def test_a_command_that_has_to_kill_a_node_fails(local, monkeypatch, command):
    monkeypatch.setattr("shoal.cli.local.nodes.STOP_TIMEOUT", 0)
    monkeypatch.setattr("shoal.cli.local.nodes.EXIT_SECONDS", 0)
    monkeypatch.setattr("shoal.cli.local.unsaved.is_responsive", AsyncMock(return_value=False))
    monkeypatch.setattr("shoal.cli.commands.local_node._hand_over", AsyncMock())
    local.succeeds("up", *ALONE)
    monkeypatch.setattr(ProcessIdentity, "terminate", lambda self: None)  # as if it hung
    done = local.run("down") if command == "down" else local.on_node("stop")
    assert (done.status, "Unsaved writes are lost" in done.out, "[OK]" in done.out) == (1, True, False)


def test_a_cluster_restarts_with_the_nodes_that_were_added_and_without_those_removed(local):
    def members():
        return [node["address"] for node in json.loads(local.succeeds("status", "--json"))["nodes"]]

    local.succeeds("up", "--detach", "--primaries", 1, "--replicas", 2)
    local.ask("SET", "key", "value")
    assert local.on_node("kill", 2).status == 0
    assert (shoal("check", local.port).status, shoal("info", local.port).status) == (0, 1)
    assert shoal("del-node", local.port, local.port + 2).status == 0
    added = shoal_process(
        "add-node", local.port + 3, local.port, "--replica", "--start", "--dir", local.directory
    )
    assert added.status == 0, added
    assert shoal("del-node", local.port, local.address(1)).status == 0
    assert members() == [local.address(0), local.address(3)]
    assert "Stopped 3 nodes" in local.succeeds("down")
    local.succeeds("up", "--detach")
    assert (members(), local.ask("GET", "key")) == ([local.address(0), local.address(3)], "value")
    local.succeeds("down", "--delete")
    assert not local.directory.exists()


@pytest.mark.parametrize("server_program", [SHOAL_SERVER], indirect=True)
def test_a_member_that_up_did_not_start_is_shown_and_missed(local, nodes):
    local.succeeds("up", *ALONE)
    (added,) = nodes.start(1)
    assert shoal("add-node", added, local.port).status == 0
    assert shoal("reshard", local.port, "--to", added, "--ranges", "0-9", "--yes").status == 0
    assert added in local.succeeds("status")
    assert f"{added} was left as it is" in local.succeeds("down")
    nodes.kill(int(added.rpartition(":")[2]))
    said = local.fails("up", "--detach")
    assert f"{added} does not answer" in said and "[OK]" not in said


def test_a_ready_cluster_lists_all_replicas_in_one_order_and_a_durable_one_has_an_aof(local):
    local.succeeds("up", "--detach", "--durable", "--primaries", 2)
    views = []
    for index in range(6):
        with client(local.address(index)) as connection:
            views.append(connection.execute_command("CLUSTER", "SLOTS"))
            assert connection.info()["aof_enabled"] == 1
    assert [len(entry[2:]) for entry in views[0]] == [3, 3]
    assert views == views[:1] * 6


def test_a_durable_shard_of_five_waits_for_two_replicas(local):
    local.succeeds("up", "--detach", "--single-shard", "--durable", "--replicas", 4)
    with client(local.address(0)) as connection:
        assert connection.info()["durable_replicas"] == 2


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "utf-32"])
def test_the_record_is_read_as_editors_save_it(tmp_path, encoding):
    record = {"host": "::1", "ports": [1], "primaries": 1, "replicas": 0, "formed": True, "processes": []}
    path = tmp_path / "cluster.json"
    path.write_text(json.dumps(record, indent=2), encoding, newline="\r\n")
    assert require_state(tmp_path).host == "::1"
    path.write_text("{\n,", encoding)
    with pytest.raises(CliError, match="not JSON in line 2"):
        load_state(tmp_path)
    path.unlink()


@pytest.mark.parametrize(
    "later",
    ["", ', "program": ["/bin/shoal-server"], "directives": [], "run_id": "42acf1476a35e45d", "tls": false'],
)
def test_the_record_of_an_earlier_version_describes_a_cluster(tmp_path, later):
    (tmp_path / "cluster.json").write_text(
        '{"host": "127.0.0.1", "ports": [6379], "primaries": 1, "replicas": 0, "formed": true, "processes": '
        f'[{{"pid": 10259, "started": "5a834b3f-32a2-462a-acc4-000000000000:1303238"}}]{later}}}'
    )
    cluster = require_state(tmp_path)
    assert (cluster.kind, cluster.python_path, cluster.process_of(6379).pid) == ("cluster", (), 10259)
