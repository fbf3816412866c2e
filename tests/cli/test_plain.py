"""`shoal up --plain`, and the tool on a cluster with whole databases."""

from __future__ import annotations

import json
import shutil
import socket
import subprocess
import sys

import pytest

from shoal import Cluster
from shoal.cli.local.state import require_state
from shoal.cluster.slots import home_slot
from tests.cli.conftest import HOST, ask, client, eventually, shoal
from tests.cli.local.local_clusters import ALONE, LATER_FIELDS
from tests.cli.local.local_clusters import local as local
from tests.cli.local.single_shard import USE_THE_SETTINGS, succeeds
from tests.cli.whole_databases import FILLED, KEYS, contents, plain
from tests.cli.whole_databases import cluster as cluster
from tests.cli.whole_databases import running as running
from tests.processes.nodes import running_node
from tests.support.optional import import_or_skip
from tests.support.ports import free_ports

pytestmark = pytest.mark.processes


# --- shoal up ------------------------------------------------------------------------------------------


def test_the_settings_that_up_prints_work_with_tls_a_password_and_durable_mode(local):
    for package in ("celery", "django_redis"):
        import_or_skip(package)
    options = ("--tls", "-a", "secret", "--durable", "--primaries", 2, "--replicas", 1, "--detach")
    local.succeeds("up", *options, "--plain-port", 0)
    lines = local.succeeds("status", "--clients", "-a", "secret").splitlines()
    labels = [line[:11].strip() for line in lines]
    code = [line[11:] for line in lines[labels.index("URL") : labels.index("redis-cli")]]
    program = "\n".join(code).replace("...", "secret") + USE_THE_SETTINGS
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=False)
    assert done.stdout == "1 1 1\n", done.stderr


def test_a_plain_cluster_keeps_its_databases_while_it_grows_restarts_and_shrinks(local):
    ports, later = free_ports(2), free_ports(2)
    up = local.run("up", *ALONE, "--single-shard", "--plain-port", ports[0], "--json").document
    assert (up["url"], up["nodes"][0]["plain_port"]) == (f"redis://{HOST}:{ports[0]}/1", ports[0])
    for db in range(4):
        plain(ports[0], db).mset({**KEYS, "db": db})
    assert "first run shoal down" in local.fails("up", "--ensure", "--plain-port", later[0])
    local.succeeds("up", "--ensure", "--plain")
    ask(local.address(0), "CONFIG", "REWRITE")  # the new node starts from this file

    assert "Database 2 (41 keys) moves" in local.succeeds("scale", "--primaries", 2, "--yes")
    assert [plain(ports[1], db).get("db") for db in range(4)] == ["0", "1", "2", "3"]
    local.succeeds("down")
    local.succeeds("up", "--detach", "--forget-directives")
    assert plain(ports[1], 2).mget(KEYS) == list(KEYS.values())
    local.succeeds("down")
    local.succeeds("up", "--detach", "--plain-port", later[0])
    local.succeeds("scale", "--primaries", 1)
    assert [plain(later[0], db).dbsize() for db in range(5)] == [41, 41, 41, 41, 0]


def test_up_explains_plain_ports_that_it_cannot_have(local, tmp_path):
    first = free_ports(6)[0]
    with socket.create_server((HOST, first + 4)):
        refusal = local.fails("up", "--plain-port", first)
    assert f"plain port {first + 4} on {HOST} cannot be used" in refusal and "--plain-port" in refusal
    assert "needs for itself" in local.fails("up", "--plain-port", local.port - 1)
    assert "would get plain port 65536" in local.fails("up", "--plain-port", 65535)
    assert "--plain is for a cluster" in local.fails("up", "--plain", "--standalone")
    assert not local.directory.exists()

    local.succeeds("up", *ALONE, "--plain-port", first)
    refusal = shoal("up", "--standalone", "--port", first, "--dir", tmp_path / "other").err
    assert f"shoal down --dir {local.directory}" in refusal


def test_the_folder_of_an_earlier_release_opens_and_stays_without_plain_ports(local):
    local.succeeds("up", *ALONE)
    local.succeeds("down")
    local.downgrade_record(LATER_FIELDS)
    assert "start it again with --plain" in local.succeeds("up", "--detach")
    assert require_state(local.directory).plain_port == 0


# --- whole databases -----------------------------------------------------------------------------------


def homes(cluster: Cluster) -> dict[int, tuple[int, int]]:
    """The port and the number of keys of each database that has any."""
    rows = shoal("why", "cluster", cluster.port, "--json").document["databases"]
    return {row["number"]: (int(row["node"].rpartition(":")[2]), row["keys"]) for row in rows if row["keys"]}


def test_why_shows_where_a_database_lives_and_reshard_moves_it(cluster):
    first, second, third = (node.port for node in cluster.nodes)
    assert homes(cluster) == {1: (second, 41), 2: (first, 41), 3: (third, 41)}
    moved = succeeds("reshard", first, "--databases", "1,2", "--to", third, "--yes")
    assert f"Database 1 (41 keys) moves with slot 8192 to {HOST}:{third}" in moved
    assert f"Database 1 lives on {HOST}:{third}, with slot 8192. It has 41 keys." in succeeds(
        "why", "db1", first
    )
    assert shoal("top", first, "--json").document["databases"][1]["node"] == f"{HOST}:{third}"
    assert shoal("info", first, "--json").document["keys"] == 4 * 41
    assert contents(cluster) == FILLED
    for wrong, reason in (("0", "is spread over all shards"), ("16", "the last one is 15")):
        assert reason in shoal("reshard", first, "--databases", wrong, "--to", first, "--yes").err

    # Only if the databases count for their home slots does this find anything to move.
    plain(cluster.plain_node.plain_port, 0).flushdb()
    succeeds("rebalance", first, "--by", "keys")
    assert sorted(homes(cluster).values()) == sorted((port, 41) for port in (first, second, third))
    cluster.kill(cluster.nodes[0])  # so that the next test gets the first slots again


def test_a_home_slot_moves_atomically_or_not_at_all(cluster):
    first, second, _ = cluster.nodes
    around = ("--ranges", f"{home_slot(1) - 1}-{home_slot(1) + 1}", "--yes")
    moved = shoal("reshard", first.port, "--to", first.port, *around, "--key-by-key", "--json").document
    assert (moved["moved_slots"], moved["moved_atomically"]) == (3, 1)
    assert cluster.primary_of_database(1) is first and contents(cluster) == FILLED

    for node in (first, second):
        node.client().config_set("masteruser", "nobody", "masterauth", "wrong")
    refused = shoal("reshard", first.port, "--to", second.port, *around)
    assert refused.status == 1 and "database 1 can move only atomically" in refused.err
    assert cluster.primary_of_database(1) is first
    assert shoal("check", first.port, "--json").document["sound"]
    cluster.kill(first)


def test_fix_gives_a_home_slot_back_to_the_node_with_the_database(cluster):
    for node in reversed(cluster.nodes):  # the owner first, or its packets would assign the slot again
        node.client().execute_command("CLUSTER", "DELSLOTS", home_slot(3))
    succeeds("fix", cluster.port, "--yes")
    assert cluster.primary_of_database(3) is cluster.nodes[2] and contents(cluster) == FILLED
    cluster.kill(cluster.nodes[0])


def test_a_backup_returns_each_database_to_its_present_shard(cluster, tmp_path):
    succeeds("backup", cluster.port, tmp_path / "backup")
    plain(cluster.plain_node.plain_port).flushall()
    cluster.reshard(to=cluster.nodes[0], databases=[1, 3])
    for node in cluster.nodes:
        node.client().config_set("maxmemory", "1gb")  # so that the keys are measured first
    assert "Restored 164 keys" in succeeds("restore", cluster.port, tmp_path / "backup")
    assert contents(cluster) == FILLED
    plain(cluster.plain_node.plain_port, 3).set("db", "changed")
    assert shoal("restore", cluster.port, tmp_path / "backup", "--json").document["conflicts"] == ["db"]


def test_of_two_copies_of_a_database_restore_takes_that_of_the_newer_owner(cluster, tmp_path):
    old, new = tmp_path / "old", tmp_path / "new"
    succeeds("backup", cluster.port, old)
    _, former, present = cluster.nodes
    plain(present.plain_port).mset(dict.fromkeys(KEYS, "newer"))
    cluster.reshard(to=present, databases=[1])
    succeeds("backup", cluster.port, new)
    # As if the former owner had not learned of the move when it was saved.
    shutil.copy(next(old.glob(f"*{former.id}.rdb")), new)
    before, after = (
        {node["name"]: node for node in json.loads((each / "nodes.json").read_text())} for each in (old, new)
    )
    (new / "nodes.json").write_text(json.dumps([before[former.id], after[present.id]]))
    for options in ((), ("--replace",)):
        plain(present.plain_port).flushall()
        shoal("restore", cluster.port, new, "--force", *options)
        assert set(plain(present.plain_port).mget(KEYS)) == {"newer"}


@pytest.mark.parametrize("policy", ["noeviction", "volatile-lru"])
def test_import_brings_all_databases_of_a_standalone_server(running, tmp_path, policy):
    running.reset()
    for node in running.nodes:
        node.client().config_set("maxmemory-policy", policy)
    with running_node(tmp_path / "old") as old:
        for db in range(4):
            client(old.address, db=db).mset({**KEYS, "db": db})
        assert "Imported 164 keys" in succeeds("import", running.port, "--from", old.address)
        assert len(ask(old.address, "INFO", "keyspace")) == 4
    assert contents(running) == FILLED


def test_check_warns_of_a_node_on_which_a_cache_can_evict_a_queue(cluster):
    def warned() -> list[str]:
        return [
            text for text in shoal("check", cluster.port, "--json").document["warnings"] if "queue" in text
        ]

    entry = plain(cluster.plain_node.plain_port, 2)
    entry.flushdb()
    entry.config_set("maxmemory-policy", "allkeys-lru")
    assert warned() == []
    entry.config_set("maxmemory", "1gb")
    eventually(lambda: len(warned()) == 2, "the two nodes with keys in a whole database are named")
    causes = [each["cause"] for each in shoal("why", "db1", cluster.port, "--json").document["cautions"]]
    assert causes == ["shared-eviction"]
    entry.config_set("maxmemory-policy", "volatile-lru")
    assert warned() == []
