"""What a reset removes, what it keeps, and the snapshot that it returns to."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import pytest

import shoal
from shoal.cli.embedded.faults import on_all_nodes
from shoal.cli.embedded.group import reset_between_tests
from shoal.cli.embedded.rules import Rule
from shoal.cli.embedded.snapshots import all_commands
from shoal.node.persistence.rdb_primitives import encode_string
from shoal.node.server.jobs.pop_returns import POPS_PER_TURN
from shoal.node.server.state.remembered_pops import FIELD as POPS_FIELD
from shoal.node.server.state.remembered_pops import Pop
from tests.embedded.projects import run_pytest, run_python
from tests.support.optional import import_or_skip
from tests.support.patience import DEADLINE_SECONDS

time_machine = import_or_skip("time_machine")

pytestmark = pytest.mark.processes

LIBRARY = "#!lua name=library\nredis.register_function('one', function() return 1 end)"
FAR = 2**33


@pytest.fixture(scope="module")
def snapshot(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("snapshot")
    with shoal.Server(directory=folder) as server, server.client() as client:
        client.execute_command("FT.CREATE", "index", "SCHEMA", "name", "TEXT")
        client.execute_command("FT.ALIASADD", "people", "index")
        client.function_load(LIBRARY)
        for key in "abc":
            client.hset(key, "name", "ada")
        client.expireat("a", FAR)
    return folder / "dump.rdb"


def test_a_reset_removes_saved_keys_and_ends_a_pause_of_clients() -> None:
    config = {"dbfilename": "my data", "json.delete-empty-documents": True}
    with shoal.Server(config=config) as server, server.client() as client:
        client.set("key", 1)
        client.save()
        client.client_pause(10**9)
        pid = server.nodes[0].pid
        server.reset()
        assert server.nodes[0].pid == pid
        server.restart()
        assert client.keys() == []


def test_the_plugin_keeps_the_same_things_after_any_fault() -> None:
    with shoal.Server(password="secret") as server, server.client() as client:
        client.function_load(LIBRARY)
        digest = client.script_load("return 2")
        client.execute_command("ACL", "SETUSER", "ada", "on", ">hers", "+get", "~a*", "(+set ~b*)")
        client.config_set("maxmemory-policy", "allkeys-lru")
        users = client.acl_list()
        for fault in (server.pause, server.kill, server.restart):
            fault()
            reset_between_tests(server)
            assert (client.fcall("one", 0), client.evalsha(digest, 0), client.acl_list()) == (1, 2, users)
            assert client.info("memory")["maxmemory_policy"] == "allkeys-lru"
        server.kill()
        server.reset()
        assert client.info("memory")["maxmemory_policy"] == "noeviction"


@pytest.mark.parametrize(
    ("kind", "options"),
    [
        (shoal.Server, {"config": {"save": [1, 1]}}),
        (shoal.SingleShard, {"durable": True}),
        (shoal.Cluster, {"primaries": 2, "replicas": 0}),
        (shoal.Cluster, {"primaries": 2, "plain": True}),
    ],
)
def test_a_reset_returns_to_the_snapshot(snapshot: Path, kind, options) -> None:
    before = snapshot.read_bytes()
    with kind(snapshot=snapshot, password="secret", **options) as group:
        for _ in range(2):
            with group.client() as client, group.nodes[0].client(protocol=2) as first:
                assert [client.expiretime(key) for key in "abcd"] == [FAR, -1, -1, -2]
                assert [client.fcall("one", 1, key) for key in "ab"] == [1, 1]
                assert first.execute_command("FT.SEARCH", "people", "ada")[0] == 3
                client.delete("a")
                client.set("d", 1)
            pids = [node.pid for node in group.nodes]
            group.reset()
            assert [node.pid for node in group.nodes] == pids
        if kind is shoal.Server:
            group.restart()
        elif group.replicas:
            group.restart(group.primary_of("a"))
            group.wait_ok(DEADLINE_SECONDS)
        with group.client() as client:
            assert client.hget("a", "name") == b"ada"
    assert (snapshot.read_bytes(), list(snapshot.parent.iterdir())) == (before, [snapshot])


def test_the_backup_of_a_cluster_is_a_snapshot_too(tmp_path: Path) -> None:
    with shoal.Cluster(primaries=2, replicas=0, plain=True) as cluster:
        for db in (0, 1):
            with cluster.plain_client(db) as client:
                client.pipeline(transaction=False).set("a", db).set("b", db).execute()
        with cluster.plain_client() as client:
            client.execute_command("FT.CREATE", "index", "SCHEMA", "name", "TEXT")
        run_python(tmp_path, "-m", "shoal", "backup", f"{cluster.host}:{cluster.port}", "backup")
    with shoal.Cluster(replicas=0, plain=True, snapshot=tmp_path / "backup") as cluster:
        for db in (0, 1):
            with cluster.plain_client(db) as client:
                assert client.mget("a", "b") == [b"%d" % db] * 2
                assert len(client.execute_command("FT._LIST")) == db
    with (
        closing(Rule(None, "record")) as rule,
        on_all_nodes(rule),
        shoal.Server(snapshot=tmp_path / "backup"),
    ):
        assert rule.read() == []  # exploring and the cluster check would blame the application


def test_all_unacknowledged_pops_of_a_snapshot_return_to_their_list(tmp_path: Path) -> None:
    """A node returns them over many turns, and serves clients in between."""
    jobs = [b"%d" % number for number in range(200 * POPS_PER_TURN)]
    pops = [Pop(int(job), database=0, key=b"jobs", left=True, elements=(job,)) for job in jobs]
    field = b"\xfa" + encode_string(POPS_FIELD) + encode_string(b" ".join(pop.text for pop in pops))
    (tmp_path / "dump.rdb").write_bytes(b"REDIS0012" + field + b"\xff" + bytes(8))
    with shoal.Server(snapshot=tmp_path / "dump.rdb") as server, server.client() as client:
        assert client.lrange("jobs", 0, -1) == jobs


def test_a_bad_snapshot_is_named(tmp_path: Path) -> None:
    (tmp_path / "bad.rdb").write_text("no snapshot")
    for name in ("bad.rdb", "missing.rdb"):
        with pytest.raises(shoal.Error, match=name):
            shoal.Server(snapshot=tmp_path / name).start()
    with pytest.raises(ValueError, match="either snapshot or directory"):
        shoal.Server(snapshot="bad.rdb", directory=tmp_path)


MARKED = """
import os, pytest, redis, time_machine
application = redis.from_url(os.environ["URL"])

@pytest.mark.shoal(snapshot="seed.rdb", follow_clock=True)
@pytest.mark.parametrize("attempt", range(2))
def test_marked(attempt):
    assert application.delete("a") == 1
    with time_machine.travel(1000, tick=False):
        assert application.time() == (1000, 0)

def test_unmarked():
    with time_machine.travel(1000, tick=False):
        assert application.dbsize() == 0 and application.time()[0] > 1000
"""


def test_a_marker_gives_the_applications_server_a_snapshot_and_a_clock(snapshot, tmp_path: Path) -> None:
    (tmp_path / "seed.rdb").symlink_to(snapshot)
    (tmp_path / "test_it.py").write_text(MARKED)
    assert "3 passed" in run_pytest(tmp_path, "--shoal-env=URL")


def test_loading_a_snapshot_waits_for_a_background_save(snapshot: Path, monkeypatch) -> None:
    """A `save` rule can start one at any point."""
    monkeypatch.setattr(
        "shoal.cli.embedded.server.all_commands", lambda contents: [("BGSAVE",), *all_commands(contents)]
    )
    with shoal.Server(snapshot=snapshot) as server, server.client() as client:
        server.restart()
        assert client.dbsize() == 3


def test_a_compaction_rule_across_slots_works_or_is_refused(tmp_path: Path) -> None:
    with shoal.Server(directory=tmp_path) as server, server.client() as client:
        for line in ("CREATE a", "CREATE b", "CREATERULE a b AGGREGATION sum 10", "ADD a 1 5"):
            client.execute_command(*f"TS.{line}".split())
    with shoal.SingleShard(replicas=0, snapshot=tmp_path / "dump.rdb") as shard, shard.client() as client:
        client.ts().add("a", 11, 1)
        assert tuple(client.ts().get("b")) == (0, 5)
    cluster = shoal.Cluster(primaries=2, replicas=0, snapshot=tmp_path / "dump.rdb")
    with pytest.raises(shoal.Error, match="rule a -> b need one hash tag"), cluster:
        pass


def test_a_reset_forgets_a_faked_time_before_it_loads_the_snapshot(snapshot: Path) -> None:
    with shoal.Server(snapshot=snapshot, follow_clock=True) as server, server.client() as client:
        with time_machine.travel(FAR + 1, tick=False):
            assert not client.exists("a")
        server.reset()
        assert client.exists("a")
