"""`shoal scale` changes the shape of a local cluster, and keeps its keys."""

from __future__ import annotations

import json
import signal
import subprocess

import pytest

from shoal.cli.commands.del_node import run_del_node
from shoal.cli.local.state import require_state
from shoal.cluster.slots import key_slot
from tests.cli.conftest import ask, client, eventually, shoal, shoal_command, shoal_process
from tests.cli.local.local_clusters import ALONE
from tests.cli.local.local_clusters import local as local
from tests.processes.fleet import SECRET
from tests.support.patience import DEADLINE_SECONDS

pytestmark = pytest.mark.processes

NUMBERS = [str(number) for number in range(100)]


def scale(local, *words: object) -> list[tuple[int, str]]:
    """Return the index and the role of each node."""
    done = shoal(*local.argv("scale", "--json", *words))
    assert done.status == 0, done
    return [
        (int(node["address"].split(":")[1]) - local.port, node["role"]) for node in done.document["nodes"]
    ]


def interrupt_scale(local, *words: object) -> None:
    """Press Ctrl-C while slots move key by key."""
    command = shoal_command(*local.argv("scale", "--pipeline", 1, *words))
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        assert any(line.startswith("Moving") for line in process.stdout)
        process.send_signal(signal.SIGINT)
        output, errors = process.communicate(timeout=DEADLINE_SECONDS)
    assert "run the same command again" in errors
    assert process.returncode == 130, output + errors


def test_a_secured_durable_cluster_grows_and_shrinks_despite_interruptions(local, monkeypatch):
    def on_node(index: int, *commands: str) -> list[str]:
        files = [word for name, path in started["tls"].items() for word in (f"--{name}", path)]
        lines = "".join(f"{command}\n" for command in commands)
        return shoal_process("cli", "-c", "-p", local.port + index, *files, input=lines).lines

    def on_all_keys(template: str) -> list[str]:
        return on_node(0, *map(template.format, NUMBERS))

    def leave_slot_open() -> None:
        """Open a slot, as a killed run would. It has a key, and no rebalancing would move it."""
        slot = max(key_slot(f"key:{number}".encode()) for number in NUMBERS)
        (source,) = on_node(0, "CLUSTER MYID")
        target, reply = on_node(2, "CLUSTER MYID", f"CLUSTER SETSLOT {slot} IMPORTING {source}")
        assert [reply, *on_node(0, f"CLUSTER SETSLOT {slot} MIGRATING {target}")] == ["OK", "OK"]

    monkeypatch.setenv("REDISCLI_AUTH", "secret")
    shape = ("--primaries", 1, "--replicas", 1)
    started = json.loads(local.succeeds("up", "--detach", "--json", "--tls", "--durable", *shape))
    assert set(on_all_keys("SET key:{0} {0}")) == {"OK"}
    assert "durable mode needs 1 replica" in local.fails("scale", "--replicas", 0)

    interrupt_scale(local, "--primaries", 2)
    leave_slot_open()
    local.succeeds("down")
    assert "shoal up --ensure" in local.fails("scale", "--primaries", 2)
    local.succeeds("up", "--detach")
    assert scale(local, "--primaries", 2) == list(enumerate(["primary", "replica"] * 2))
    assert not any("->-" in line for line in on_node(0, "CLUSTER NODES"))

    interrupt_scale(local, "--primaries", 1)
    assert scale(local, "--primaries", 1) == [(0, "primary"), (1, "replica")]
    assert on_all_keys("GET key:{}") == NUMBERS
    assert len(require_state(local.directory).alive) == len(list(local.directory.glob("[0-9]*"))) == 2


@pytest.mark.smoke
def test_a_new_shard_gets_what_was_changed_in_memory_and_all_keep_it(local):
    def on_all(*command: object) -> list[object]:
        done = shoal("call", "--json", *admin, local.port, *command)
        assert done.status == 0, done
        return list(done.document["replies"].values())

    admin = ("--user", "admin", "-a", "hush-admin")
    local.succeeds("up", *ALONE, "-a", "hush/1")
    with client(local.address(0), password="hush/1") as first:
        first.execute_command("ACL SETUSER", "former", "on", ">hush-former")
        first.config_rewrite()
        first.execute_command("ACL DELUSER", "former")
        first.execute_command("ACL SETUSER", "admin", "on", ">hush-admin", "~*", "&*", "+@all")
        first.config_set("requirepass", "hush/2", "masterauth", "hush/2", "appendonly", "yes")
        users = first.acl_list()
    done = shoal_process(*local.argv("scale", "--primaries", 2, *admin))
    assert done.status == 0 and "hush" not in done.out + done.err, done
    assert done.out.count("[WARNING]") == 1 and "They save them now" in done.out
    local.succeeds("down")
    local.succeeds("up", "--detach", "-a", "hush/2")
    assert on_all("ACL", "LIST") == [users, users]
    assert on_all("CONFIG", "GET", "appendonly") == [["appendonly", "yes"]] * 2
    assert {path.stat().st_mode & 0o077 for path in local.directory.glob("*/server.conf")} == {0}


def test_the_first_node_stays_when_all_replicas_go(local):
    local.succeeds("up", "--detach", "--single-shard", "--replicas", 0)
    local.ask("SET", "key", "value")
    assert "Not confirmed" in local.fails("scale", "--primaries", 2)
    assert scale(local, "--replicas", 1) == [(0, "primary"), (1, "replica")]
    assert "CONFIG REWRITE" not in (local.home / "server.conf").read_text()
    ask(local.address(1), "CLUSTER FAILOVER")
    eventually(lambda: local.ask("ROLE")[0] == "slave", "the replica takes over")
    assert scale(local, "--replicas", 0) == [(0, "primary")]
    assert local.ask("GET", "key") == "value"


def test_a_replica_that_stops_just_before_its_removal_keeps_its_files(local, monkeypatch):
    async def remove_after_failures(*arguments, **options):
        if options["node_id"] != replica_id:
            return await run_del_node(*arguments, **options)
        state = require_state(local.directory)
        replica = state.process_of(local.port + 3)
        primary = state.process_of(local.port + 1)
        replica.signal(signal.SIGTERM)
        eventually(lambda: not replica.is_alive(), "the replica exits")
        primary.signal(signal.SIGKILL)
        eventually(lambda: not primary.is_alive(), "the primary exits")
        return await run_del_node(*arguments, **options)

    local.succeeds("up", "--detach", "--primaries", 2, "--replicas", 1)
    with client(local.address(1)) as primary:
        primary.set("key", "only copy")
        assert primary.wait(1, 0) == 1
    replica_id = ask(local.address(3), "CLUSTER MYID")
    monkeypatch.setattr("shoal.cli.commands.scale.run_del_node", remove_after_failures)
    done = local.run("scale", "--replicas", 0)
    assert any(b"only copy" in path.read_bytes() for path in local.directory.rglob("*.rdb")), done
    assert done.status == 1 and "does not answer" in done.err


def test_slots_do_not_move_to_a_cache_that_would_evict_for_them(local):
    cache = ("--", "--maxmemory", "3mb", "--maxmemory-policy", "allkeys-lru")
    local.succeeds("up", "--detach", "--primaries", 2, "--replicas", 0, *cache)
    for index, key in enumerate("ba"):
        ask(local.address(index), "SET", key, "x" * 2_000_000)
    assert "will not fit" in local.fails("scale", "--primaries", 1, "--yes")
    assert [ask(local.address(index), "DBSIZE") for index in (0, 1)] == [1, 1]


def test_the_other_shards_keep_their_balance_and_a_dry_run_changes_nothing(local):
    def preview(primaries: int) -> tuple[int, int, list[int]]:
        report = local.run("scale", "--primaries", primaries, "--dry-run", "--json").document
        slots = [shard["after"]["slots"] for shard in report["shards"]]
        return report["added_nodes"], report["removed_nodes"], slots

    local.succeeds("up", "--detach", "--primaries", 3, "--replicas", 0)
    assert shoal("reshard", local.port, "--ranges", "1000-9922", "--to", local.port + 2, "--yes").status == 0
    assert preview(4) == (1, 0, [1000, 1000, 7192, 7192])
    assert preview(2) == (0, 1, [8192, 8192, 0])
    assert sorted(preview(3)[2]) == [5461, 5461, 5462]
    assert len(require_state(local.directory).ports) == 3


def test_a_node_that_could_not_be_added_is_no_member(local):
    local.succeeds("up", *ALONE)
    settings = local.home / "server.conf"
    usable = settings.read_text()
    settings.write_text("no-such-directive yes\n")
    failed = shoal(*local.argv("scale", "--replicas", 1))
    assert failed.status == 1 and "no-such-directive" in failed.err
    settings.write_text(usable)
    assert len(shoal(*local.argv("status", "--json")).document["nodes"]) == 1
    assert len(shoal(*local.argv("up", "--ensure", "--json")).document["nodes"]) == 1


def test_a_cluster_with_a_layout_takes_the_new_shape_as_its_layout(local):
    def has_layout(layout: str) -> bool:
        info = local.ask("CLUSTER INFO")
        return (info["cluster_layout"], info["cluster_layout_state"]) == (layout, "ok")

    directives = "--cluster-secret", SECRET, "--cluster-layout", 1, 1, "--cluster-seeds", local.address(0)
    local.succeeds("up", "--detach", "--primaries", 1, "--replicas", 1, "--", *directives)
    assert scale(local, "--primaries", 2) == list(enumerate(["primary", "replica"] * 2))
    eventually(lambda: has_layout("2 1"), "the layout has two shards")
    assert scale(local, "--replicas", 0) == [(0, "primary"), (2, "primary")]
    eventually(lambda: has_layout("2 0"), "the layout has no replicas")
