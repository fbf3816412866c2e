"""`shoal up` with the user's own files, and after a first start that failed."""

from __future__ import annotations

import json
import socket
import tempfile
from pathlib import Path

import pytest

from shoal.cli.errors import CliError
from shoal.cli.local.directives import effective_values, values_of
from shoal.cli.local.input_files import with_absolute_files, with_pinned_location
from shoal.cli.local.state import LOG_FILE, require_state
from shoal.node.runtime.disk.config_files import RealFiles
from shoal.node.server.config.command_line import load_config, parse_command_line
from tests.cli.conftest import SHOAL_SERVER, shoal_process
from tests.cli.local.local_clusters import ALONE
from tests.cli.local.local_clusters import local as local

STANDALONE = ("--standalone", "--detach")
PLACE = {"port": "7000", "bind": "127.0.0.1", "dir": "/home", "logfile": "/home/node.log"}


@pytest.fixture
def project(tmp_path, monkeypatch):
    """The folder in which the user runs `shoal up`."""
    folder = tmp_path / "my project"
    folder.mkdir()
    monkeypatch.chdir(folder)
    return folder


@pytest.mark.processes
def test_a_redis_conf_configures_the_node_but_does_not_move_it(local, project, monkeypatch):
    lines = "daemonize yes|port 1|dir ./|pidfile redis.pid|logfile /no/log|bind 192.0.2.1|cluster-enabled yes"
    lines += '|aclfile "my users.acl"|include more.conf|'
    (project / "redis.conf").write_text(lines.replace("|", "\n"), "utf-8-sig", newline="\r\n")
    (project / "more.conf").write_text('appendonly yes\nsave ""\n', "utf-16")
    (project / "my users.acl").write_text("user app on >secret ~* +@all\n", "utf-8-sig", newline="\r\n")
    said = local.succeeds("up", *STANDALONE, "--", "--include", "redis.conf")
    assert "ignores them in included files: port, dir, logfile, pidfile, daemonize, cluster-enabled" in said
    local.ask("SET", "key", "value")
    assert "Stopped" in local.succeeds("down")

    monkeypatch.chdir(project.parent)
    assert "Turning the AOF" not in local.succeeds("up", "--detach")
    assert local.on_node("restart").status == 0
    assert (local.ask("GET", "key"), local.ask("ACL USERS")) == ("value", ["app", "default"])
    assert "Ready to accept" in local.succeeds("logs", "-n", 1000) and not list(local.home.glob("*.pid"))
    local.succeeds("down", "--delete")
    assert not local.directory.exists() and len(list(project.iterdir())) == 3


@pytest.mark.processes
def test_an_included_file_that_turns_the_aof_on_loses_no_key(local, project):
    local.succeeds("up", *ALONE, "--", "--daemonize", "yes")
    local.ask("SET", "key", "value")
    local.succeeds("down")
    (project / "redis.conf").write_text("appendonly yes\ncluster-config-file other.conf\n")
    local.succeeds("up", "--detach", "--", "--include", "redis.conf")
    assert (local.ask("GET", "key"), local.ask("INFO")["aof_enabled"]) == ("value", 1)


@pytest.mark.processes
def test_the_folder_of_an_earlier_release_keeps_the_dir_of_its_included_file(local, project):
    file = project / "redis.conf"
    file.write_text(f'dir "{project}"\n')
    local.home.mkdir(parents=True)
    (local.home / "server.conf").touch()
    record = {"host": "127.0.0.1", "ports": [local.port], "primaries": 1, "replicas": 0, "formed": True}
    record |= {"processes": [], "standalone": True, "directives": ["--include", str(file)]}
    (local.directory / "cluster.json").write_text(json.dumps(record))
    for count, options in enumerate([(), ("--forget-directives", "--", "--include", "redis.conf")], 1):
        local.succeeds("up", "--detach", *options)
        assert local.ask("INCR", "starts") == count
        local.succeeds("down")
    assert (project / "dump.rdb").exists() and not (local.home / "dump.rdb").exists()


def test_only_the_files_that_nodes_read_start_from_the_current_folder(project, tmp_path):
    home = tmp_path / "cluster" / "7000"
    home.mkdir(parents=True)
    (home / "node.crt").touch()
    kept = ["--logfile", "log", "--tls-cert-file", "node.crt", "--load-commands", "tags", "--aclfile", ""]
    assert with_absolute_files(kept, home) == kept
    assert with_absolute_files(["--ACLFILE 'a b'", "--include", "*.conf"], home) == [
        *("--aclfile", f"{project}/a b", "--include", f"{project}/*.conf")
    ]
    with pytest.raises(CliError, match=f"there is no file {project}/missing.conf"):
        with_absolute_files(["--include", "missing.conf"], home)


@pytest.mark.parametrize(
    ("line", "directives", "expected"),
    [
        ("bind 127.0.0.1 -::1", [], {"bind": None}),
        ("bind * -::*", [], {"bind": None}),
        ("bind ::", [], {"bind": "127.0.0.1"}),
        ("dir /data", ["--dir", "own", "--pidfile", "pid"], {"dir": "/home/own", "pidfile": "pid"}),
        ("dir /data\naclfile users", [], {"dir": "/home", "aclfile": "/data/users"}),
        ("aclfile users", ["--aclfile", "/mine"], {"aclfile": "/mine"}),
    ],
)
def test_what_follows_an_included_file(project, line, directives, expected):
    (project / "redis.conf").write_text(line)
    values = values_of(with_pinned_location(["--include", "redis.conf", *directives], str(project), PLACE))
    assert {name: values.get(name) for name in expected} == expected


@pytest.mark.parametrize("folder", ["plain", "copy [2]"])
@pytest.mark.parametrize(
    "text",
    [
        "include sub/a.conf",
        "include sub/*.conf",
        "include none-*.conf\ninclude sub/b.conf",
        "dir sub\ndir ./\nINCLUDE 'b.conf'\n  # include a.conf",
        'dir sub\ninclude ?.conf\r\ndbfilename "\\x41 b"',
    ],
)
def test_the_tool_reads_included_files_as_the_node_does(tmp_path, folder, text):
    root = tmp_path / folder
    (root / "sub").mkdir(parents=True)
    (root / "redis.conf").write_text(text)
    for name in "ab":
        (root / "sub" / f"{name}.conf").write_text(f"dbfilename {name}\nappendfilename {name}.aof\n")
    words = ["--include", "redis.conf"]
    node = load_config(parse_command_line(["--dir", str(root), *words]), RealFiles())
    tool = effective_values(tmp_path, words, str(root))
    assert (tool["dbfilename"], tool["appendfilename"]) == (node.dbfilename, node.appendfilename)


@pytest.mark.processes
def test_the_unix_socket_of_a_running_server_is_not_taken(local, project):
    with tempfile.TemporaryDirectory(dir="/tmp") as short, socket.socket(socket.AF_UNIX) as other:
        path = f"{short}/redis.sock"
        (project / "redis.conf").write_text(f"unixsocket {path}\n")
        other.bind(path)
        other.listen()
        up = ("up", *STANDALONE, "--", "--include", "redis.conf")
        assert f"another server listens on {path}" in local.fails(*up)
        local.succeeds(*up, "--unixsocket", "")
        local.succeeds("down", "--delete")
        other.close()  # its file stays, as after a crash
        local.succeeds(*up)
        local.succeeds("down")


def test_files_that_the_node_will_refuse_are_read_as_far_as_possible(project):
    (project / "a.conf").write_text('include *.conf\nhz "\ndir "\\x00"\ninclude missing\nmaxmemory 1mb\n')
    (project / "b.conf").write_bytes(b"\0")
    assert effective_values(Path("/nowhere"), ["--include", "a.conf"], str(project))["maxmemory"] == "1mb"


@pytest.mark.processes
def test_a_first_start_that_fails_keeps_its_log_but_not_its_shape(local, project):
    said = local.fails("up", "--detach", "--tls", "--primaries", 2, "--replicas", 0, "--", "--aclfile", "no")
    assert f"{project}/no" in said and f"{project}/no" in local.succeeds("logs", "--all")
    (project / "locked.conf").write_text("requirepass secret\n")
    assert "wants a password" in local.fails("up", *ALONE, "--", "--include", "locked.conf")
    local.succeeds("up", *STANDALONE)
    assert require_state(local.directory).standalone
    assert {path.name for path in local.directory.iterdir()} == {"cluster.json", str(local.port)}


@pytest.mark.processes
def test_a_missing_file_is_named_although_the_log_of_the_last_run_is_long(local, project):
    (project / "redis.conf").touch()
    local.succeeds("up", *STANDALONE, "--", "--include", "redis.conf")
    local.succeeds("down")
    with (local.home / "node.log").open("a") as log:
        log.write("an old line\n" * 100)
    (project / "redis.conf").unlink()
    assert f"{project}/redis.conf" in local.fails("up", "--detach")


@pytest.mark.processes
def test_a_snapshot_in_the_folder_of_a_failed_start_is_never_deleted(local):
    local.fails("up", *STANDALONE, "--", "--no-such", "1")
    (local.home / "dump.rdb").write_bytes(b"mine")
    local.fails("up", *STANDALONE)
    assert "shoal down --delete --dir" in local.fails("up", "--detach", "--primaries", 2)
    assert (local.home / "dump.rdb").read_bytes() == b"mine"


@pytest.mark.processes
def test_an_exported_password_is_named_when_it_becomes_that_of_a_new_server(local):
    def warnings(*options: str) -> list[str]:
        argv = local.argv("up", *STANDALONE, "--json", *options)
        return shoal_process(*argv, env={"REDISCLI_AUTH": "secret"}).document["warnings"]

    (warning,) = warnings()
    assert "REDISCLI_AUTH" in warning and "wants a password" in local.fails("status")
    local.succeeds("down")
    assert warnings() == []
    local.succeeds("down", "--delete")
    assert warnings("-a", "secret") == []


@pytest.mark.processes
def test_an_old_log_does_not_hide_why_a_later_start_failed(local, project):
    (project / "mine.py").touch()
    local.succeeds("up", *STANDALONE, "--", "--load-commands", "mine.py")
    local.succeeds("down")
    with (local.home / LOG_FILE).open("a") as log:
        log.write("an earlier line\n" * 100)
    (project / "mine.py").unlink()
    refused = local.run("up", "--detach")
    assert refused.status == 1 and "mine.py): FileNotFoundError" in refused.err.splitlines()[-1]


@pytest.mark.processes
def test_restart_leaves_a_node_running_if_its_program_is_gone(local, project):
    (program := project / "shoal-server").symlink_to(SHOAL_SERVER)
    assert shoal_process(*local.argv("up", *STANDALONE, "--server", program)).status == 0
    local.ask("SET", "key", "value")
    program.unlink()
    refused = local.on_node("restart")
    assert refused.status == 1 and "is gone, so no node can start; run shoal down" in refused.err
    assert local.ask("GET", "key") == "value"
    local.succeeds("down")
    local.succeeds("up", "--detach")
    assert local.ask("GET", "key") == "value"
