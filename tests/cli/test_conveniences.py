"""Commands without an address, single nodes of a local cluster, restore and completion."""

from __future__ import annotations

import json
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from shoal import Cluster
from shoal.cli.arguments import build_parser
from shoal.cli.local.state import require_state
from shoal.cli.network.addresses import Address
from tests.cli.conftest import shoal, shoal_command, shoal_process
from tests.cli.local.local_clusters import read_document
from tests.processes.nodes import PATIENT_MS, wait_until
from tests.support.patience import DEADLINE_SECONDS

ONE, TWO = Address("127.0.0.1", 1), Address("h", 2)
LIBRARY = "#!lua name=numbers\nredis.register_function('one', function() return 1 end)"


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("call -a pw GET a:1", {"seeds": (), "argv": ["GET", "a:1"]}),
        ("call --only-primaries h:2 GET -1", {"seeds": (TWO,), "argv": ["GET", "-1"]}),
        ("backup --passw pw out --json", {"seeds": (), "directory": "out"}),
        ("backup 1 --json out", {"seeds": (ONE,), "directory": "out"}),
        ("set-timeout 1000", {"seeds": (), "milliseconds": 1000}),
        ("del-node h:2", {"seeds": (), "node": "h:2"}),
        ("add-node redis://:pw@h:2 --primary-id 1", {"seeds": (), "new": TWO, "password": "pw"}),
        ("create 1,rediss://h:2", {"addresses": (ONE, TWO), "tls": True}),
    ],
)
def test_a_seed_is_optional_and_urls_and_lists_are_addresses(line: str, expected: dict[str, object]) -> None:
    options = vars(build_parser().parse(line.split()))
    assert {name: options[name] for name in expected} == expected


@pytest.mark.parametrize("line", ["backup h:2", "restore", "stop 1,2", "import --from 1,2"])
def test_a_missing_or_surplus_address_is_a_usage_error(line: str) -> None:
    with pytest.raises(SystemExit, match="2"):
        build_parser().parse(line.split())


@pytest.mark.parametrize(("words", "completed"), [("resh", "reshard"), ("down --del", "--delete")])
def test_bash_completes_commands_and_options(words: str, completed: str) -> None:
    press_tab = (
        f'COMP_WORDS=(shoal {words}); COMP_CWORD={len(words.split())}; _shtab_shoal; echo "${{COMPREPLY[@]}}"'
    )
    script = shoal("completion", "bash").out + press_tab
    assert subprocess.check_output(["bash"], input=script, text=True).split() == [completed]


@pytest.fixture
def foreground(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[subprocess.Popen[str]]:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.setenv("REDISCLI_AUTH", "secret")
    line = "up --json --tls --port 0 --primaries 2 --replicas 0 --node-timeout 300000 -- --appendonly yes"
    with subprocess.Popen(shoal_command(*line.split()), stdout=subprocess.PIPE, text=True) as process:
        yield process
        process.terminate()


@pytest.mark.processes
def test_single_nodes_of_a_local_cluster_fail_and_return(foreground: subprocess.Popen[str]) -> None:
    directory = Path(read_document(foreground)["directory"])
    first, second = require_state(directory).ports
    assert shoal_process("cli", input="SET a 1\nSET b 2\n").lines == ["OK", "OK"]
    assert shoal("pause", first).status == 0
    assert " paused " in shoal("status").lines[1]
    assert shoal_process("cli", "GET", "a").lines == ["1"]
    assert shoal("resume", f"localhost:{first}").status == shoal("status").status == 0
    assert shoal("stop", second).status == 0
    assert f"shoal restart {second}" in shoal("pause", second).err
    assert "no local cluster has a node" in shoal("stop", second + 1).err
    for action, port in (("restart", second), ("kill", first), ("restart", first)):
        assert shoal_process(action, port).status == 0
    assert list(shoal("call", "--json", "DBSIZE").document["replies"].values()) == [1, 1]

    assert shoal("pause", second).status == 0 and foreground.poll() is None
    foreground.send_signal(signal.SIGINT)
    assert foreground.wait(DEADLINE_SECONDS) == 0
    assert require_state(directory).alive == []

    record = json.loads((directory / "cluster.json").read_text())
    released = {
        name: record[name] for name in ("host", "ports", "primaries", "replicas", "formed", "processes")
    }
    (directory / "cluster.json").write_text(json.dumps(released | {"tls": True}))
    assert "is not recorded" in shoal("restart", first).err
    (directory / "notes.txt").touch()
    assert shoal("down", "--delete", "--port", first).status == 0
    assert [path.name for path in directory.iterdir()] == ["notes.txt"]


@pytest.mark.processes
def test_a_backup_is_restored_into_a_cluster_of_another_shape(tmp_path: Path) -> None:
    patient = {"cluster-node-timeout": PATIENT_MS}
    with (
        Cluster(primaries=2, replicas=0, password="secret", config=patient) as cluster,
        cluster.client() as client,
    ):
        first, second = (f"localhost:{node.port}" for node in cluster.nodes)
        client.mset_nonatomic({f"key:{number}": number for number in range(500)})
        client.hset(b"\xff", "field", "value")
        client.expireat(b"\xff", 1 << 33)
        client.function_load(LIBRARY)
        assert shoal("backup", cluster.url, tmp_path).status == 0
        client.flushall()
        client.function_flush()
        moving = ("--cluster-from", first, "--to", f"redis://{second}", "--slots", 100, "--cluster-yes")
        assert (
            shoal("cli", "-a", "secret", "--no-auth-warning", "--cluster", "reshard", second, *moving).status
            == 0
        )
        client.mset_nonatomic({"key:1": "newer", "key:2": 2})

        done = shoal("restore", cluster.url, tmp_path, "--json")
        assert (done.status, done.document["restored_keys"], done.document["conflicts"]) == (
            1,
            500,
            ["key:1"],
        )
        assert (client.get("key:1"), client.expiretime(b"\xff"), client.ttl("key:3")) == (
            b"newer",
            1 << 33,
            -1,
        )
        assert [client.fcall("one", 1, key) for key in "ab"] == [1, 1]
        assert shoal("restore", cluster.url, tmp_path, "--replace").status == 0
        assert [int(client.get(f"key:{number}")) for number in range(500)] == list(range(500))

        (snapshot,) = tmp_path.glob(f"*{cluster.nodes[0].id}.rdb")
        snapshot.write_bytes(snapshot.read_bytes()[:-20])
        assert f"cannot load {snapshot}" in shoal("restore", cluster.url, tmp_path).err
        snapshot.unlink()
        assert "nothing was restored" in shoal("restore", cluster.url, tmp_path).err
        assert "name a folder of shoal backup" in shoal("restore", cluster.url, tmp_path / "other").err


@pytest.mark.processes
def test_a_restore_leaves_out_the_outdated_copy_of_a_migration(tmp_path: Path) -> None:
    with Cluster(primaries=2, replicas=0, config={"cluster-node-timeout": 60_000}) as cluster:
        first, second = cluster.nodes
        with first.client() as source, second.client() as target:
            source.set("b", "deleted before the backup")  # in slot 3300
            source.config_set("rdb-key-save-delay", 100_000_000)
            source.execute_command("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 3300, 3300, "NODE", second.id)
            wait_until(lambda: target.info()["rdb_changes_since_last_save"], "the key arrives")
            target.client_pause(600_000, all=False)  # holds the migration
            source.config_set("rdb-key-save-delay", 0)
            source.delete("b")
            source.set("{b}kept", "value")
            assert shoal("backup", cluster.url, tmp_path).status == 0
    with Cluster(primaries=1, replicas=0) as cluster, cluster.client() as client:
        assert shoal("restore", cluster.url, tmp_path).status == 0
        assert client.keys() == [b"{b}kept"]
