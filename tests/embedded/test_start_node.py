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
from tests.patience import DEADLINE_SECONDS
from tests.processes.launcher import SHOAL
from tests.processes.nodes import HOST, Node

SCRIPT = runpy.run_path(str(Path(__file__).resolve().parents[2] / "deploy/start_node.py"))
apply_options = SCRIPT["apply_options"]
prepare = SCRIPT["prepare"]
AOF = ("--appendonly", "yes")


@contextmanager
def started(folder: Path, *options: str, password: str = "") -> Iterator[redis.Redis]:
    """Yield a client of a node that saves no snapshot by itself."""
    file = prepare(folder, [*options, "--requirepass", password])
    node = Node(folder, command=(*SHOAL, str(file)))
    try:
        node.start()
        with redis.Redis(HOST, node.port, password=password, socket_timeout=DEADLINE_SECONDS) as client:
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
    ],
)
def test_the_latest_change_wins(before, saved, now, expected):
    record = [line for line in apply_options([], before) if line.startswith("#")]
    lines = apply_options([*record, *saved], now)
    assert [line for line in lines if not line.startswith("#")] == expected
    assert apply_options(lines, now) == lines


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


@pytest.mark.parametrize(("field", "is_adopted"), [(b"shoal-ancestry", False), (b"", True)])
def test_a_later_snapshot_replaces_the_aof_only_after_a_downgrade(tmp_path, field, is_adopted):
    prepare(tmp_path, list(AOF))
    (tmp_path / "appendonlydir").mkdir()
    for ending in ("manifest", "1.incr.aof"):
        file = tmp_path / f"appendonlydir/appendonly.aof.{ending}"
        file.touch()
        os.utime(file, (0, 0))
    (tmp_path / "dump.rdb").write_bytes(b"REDIS0011\xfa\x07repl-id" + field)
    prepare(tmp_path, list(AOF))
    assert (tmp_path / "appendonly.aof").exists() == is_adopted
