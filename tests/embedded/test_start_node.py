"""deploy/start_node.py merges a container's options with saved settings, and keeps its data."""

from __future__ import annotations

import os
import runpy
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
import redis

from shoal.cli.settings.saving import IMAGE_CONFIG_FILE
from shoal.node.persistence.rdb_primitives import encode_string
from shoal.node.server.config.command_line import StartupStopped
from tests.processes.launcher import SHOAL
from tests.processes.nodes import HOST, Node
from tests.support.patience import DEADLINE_SECONDS

SCRIPT = runpy.run_path(str(Path(__file__).resolve().parents[2] / "deploy/start_node.py"))
apply_options = SCRIPT["apply_options"]
prepare = SCRIPT["prepare"]
AOF = ("--appendonly", "yes")


@contextmanager
def started(folder: Path, *options: str, password: str = "", login: str = "") -> Iterator[redis.Redis]:
    """Yield a client of a node that saves no snapshot by itself."""
    file = prepare(folder, ["--requirepass", password, *options])
    login = login or password
    node = Node(folder, command=(*SHOAL, str(file)))
    try:
        node.start()
        with redis.Redis(HOST, node.port, password=login, socket_timeout=DEADLINE_SECONDS) as client:
            yield client
    finally:
        node.end()


@pytest.mark.parametrize(
    ("before", "saved", "now", "expected"),
    [
        (["hz 20"], ["hz 30"], ["hz 20"], ["hz 30"]),
        (["hz 20"], ["hz 30"], ["hz 40"], ["hz 40"]),
        (["hz 20"], ["hz 20", "timeout 5"], [], ["timeout 5"]),
        (["typo 1"], ["typo 1"], [], []),
        ([], ["slave-priority 1"], ["replica-priority 2"], ["replica-priority 2"]),
        ([], ["user a on", "user b on"], ["user a off"], ["user b on", "user a off"]),
        (["requirepass a", "user default >b"], ["user default >b"], ["user default >b"], ["user default >b"]),
        ([], ["user a on"], ["aclfile users"], ["aclfile users"]),
    ],
)
def test_the_latest_change_wins(before, saved, now, expected):
    record = [line for line in apply_options([], before) if line.startswith("#")]
    lines = apply_options([*record, *saved], now)
    assert [line for line in lines if not line.startswith("#")] == expected
    assert apply_options(lines, now) == lines


def test_the_password_of_a_cluster_yields_its_secret_unless_one_is_given(tmp_path):
    def secrets(*options: str) -> list[str]:
        lines = prepare(tmp_path, ["--cluster-enabled", "yes", *options]).read_text().splitlines()
        return [line.split()[1].strip('"') for line in lines if line.startswith("cluster-secret")]

    assert secrets("--requirepass", "a") == [
        "ecec07bce181e3e27985b35b382ff66963d6e3fac921c2802de592c73a2dc969"
    ]
    assert secrets("--requirepass", "b") not in ([], secrets("--requirepass", "a"))
    assert secrets("--requirepass", "a", "--cluster-secret", "sixteen-characters") == ["sixteen-characters"]
    assert secrets("--requirepass", "") == []


@pytest.mark.parametrize("host", ["0.0.0.0", "192.0.2.7"])
def test_a_node_is_published_beyond_loopback_only_with_a_password(tmp_path, host):
    with pytest.raises(SystemExit, match="Set SHOAL_PASSWORD"):
        prepare(tmp_path, ["--cluster-announce-client-ipv4", host, "--requirepass", ""])
    assert not any(tmp_path.iterdir())
    prepare(tmp_path, ["--cluster-announce-client-ipv4", host, "--requirepass", "secret"])
    prepare(tmp_path, ["--cluster-announce-client-ipv4", "127.0.0.1", "--requirepass", ""])


@pytest.mark.processes
def test_a_new_password_replaces_the_saved_one_and_other_users_stay(tmp_path):
    with started(tmp_path) as client:
        client.execute_command("ACL SETUSER app on >secret")
        client.config_rewrite()
    with started(tmp_path, password='a "long" $ecret #1') as client:
        assert "nopass" not in client.acl_getuser("default")["flags"]
        client.config_rewrite()
    with started(tmp_path) as client:
        assert client.acl_users() == ["app", "default"]
    assert (tmp_path / Path(IMAGE_CONFIG_FILE).name).stat().st_mode & 0o077 == 0


@pytest.mark.processes
def test_the_latest_data_is_loaded_when_the_aof_is_turned_on_or_off(tmp_path):
    with started(tmp_path) as client:
        client.incr("starts")
        client.save()
    with started(tmp_path, *AOF) as client:
        assert client.incr("starts") == 2
    with pytest.raises(SystemExit, match="Only the AOF"):
        prepare(tmp_path, [])
    with started(tmp_path, *AOF) as client:
        client.config_set("appendonly", "no")
        assert client.incr("starts") == 3
        client.save()
    with started(tmp_path, *AOF) as client:
        assert client.incr("starts") == 4


@pytest.mark.processes
def test_an_included_file_still_sets_users_and_the_password_after_a_rewrite(tmp_path):
    included = tmp_path / "secrets.conf"
    for password in ("first", "second"):
        included.write_text(f"# the app's login\nuser app on >{password}\nrequirepass {password}\n")
        with started(tmp_path, "--include", str(included), login=password) as client:
            client.config_rewrite()
            assert client.auth(password, "app")


def test_saved_users_return_when_the_acl_file_is_removed():
    assert apply_options(apply_options(["user a on"], ["aclfile users"]), []) == ["user a on"]


def test_an_invalid_option_replaces_no_saved_value(tmp_path):
    file = prepare(tmp_path, [])
    file.write_text("hz 30\n")
    with pytest.raises(StartupStopped):
        prepare(tmp_path, ["--hz", "fast"])
    assert file.read_text() == "hz 30\n"


def write(file: Path, content: bytes, modified: int) -> None:
    file.parent.mkdir(exist_ok=True)
    file.write_bytes(content)
    os.utime(file, (modified, modified))


def write_snapshot(folder: Path, began: int, modified: int, replid: bytes = b"this-run") -> bytes:
    fields = {b"ctime": b"%d" % began, b"repl-id": replid}
    header = b"".join(b"\xfa" + encode_string(name) + encode_string(value) for name, value in fields.items())
    content = b"REDIS0011" + header + b"\xff" + bytes(8)
    write(folder / "dump.rdb", content, modified)
    return content


def write_aof(folder: Path, modified: int) -> None:
    write(folder / "appendonlydir/appendonly.aof.manifest", b"", modified)
    write(folder / "appendonlydir/appendonly.aof.1.incr.aof", b"shoal-ancestry=aof-run", modified)


@pytest.mark.parametrize("is_first_start", [True, False])
@pytest.mark.parametrize(
    ("began", "modified", "replid", "durable_replicas", "is_adopted"),
    [
        pytest.param(200, 201, b"other-run", "0", True, id="a downgrade"),
        pytest.param(200, 201, b"aof-run", "0", False, id="a clean stop"),
        pytest.param(200, 201, b"other-run", "1", False, id="durable mode"),
        pytest.param(99, 101, b"other-run", "0", False, id="writes during the save"),
        pytest.param(50, 100, b"other-run", "0", False, id="a copied volume"),
        pytest.param(200, 100, b"other-run", "0", False, id="an archive with a fixed time"),
    ],
)
def test_only_the_snapshot_of_a_later_run_replaces_the_aof(
    tmp_path, *, is_first_start, began, modified, replid, durable_replicas, is_adopted
):
    options = [*AOF, "--cluster-durable-replicas", durable_replicas]
    if not is_first_start:
        prepare(tmp_path, options)
    write_aof(tmp_path, 100)
    write_snapshot(tmp_path, began, modified, replid)
    prepare(tmp_path, options)
    assert (tmp_path / "appendonly.aof").exists() == is_adopted
    assert (tmp_path / "appendonlydir").exists() != is_adopted


def test_the_aof_of_an_abandoned_upgrade_is_a_copy_that_a_later_snapshot_replaces(tmp_path):
    aof = tmp_path / "appendonly.aof"
    first = write_snapshot(tmp_path, 50, 50)
    prepare(tmp_path, list(AOF))
    os.utime(aof, (100, 100))
    second = write_snapshot(tmp_path, 200, 200, b"next-run")
    assert aof.read_bytes() == first
    prepare(tmp_path, list(AOF))
    assert aof.read_bytes() == second


@pytest.mark.parametrize("is_marked", [True, False])
def test_a_snapshot_is_kept_if_an_aof_that_was_turned_off_looks_newer(tmp_path, is_marked):
    snapshot = write_snapshot(tmp_path, 50, 50)
    write_aof(tmp_path, 100)
    if is_marked:
        (tmp_path / "appendonlydir/appendonly.aof.off").touch()
    prepare(tmp_path, list(AOF))
    assert [path.read_bytes() for path in tmp_path.glob("dump.rdb.unused-*")] == [snapshot]


def test_a_new_name_for_an_aof_with_the_latest_writes_is_refused(tmp_path):
    prepare(tmp_path, list(AOF))
    write_snapshot(tmp_path, 50, 50)
    write_aof(tmp_path, 100)
    with pytest.raises(SystemExit, match="Only the AOF"):
        prepare(tmp_path, [*AOF, "--appenddirname", "other"])
