"""`shoal` on simulated nodes. SHOAL_REPAIRS sets the number of generated broken clusters."""

from __future__ import annotations

from functools import partial

import pytest

from shoal.cli.errors import CliError
from shoal.cli.migration.key_mover import KeyMover
from shoal.node.server.state.effects import SendToPeer
from tests.cli.breakage import Breakage
from tests.sim.migration.move import KEY, Move
from tests.sim.nodes.cluster import Cluster, tag_of
from tests.sim.nodes.node import BUS_PORT
from tests.sim.nodes.tool import run_tool
from tests.support.sizes import REPAIRS


def break_and_fix(seed: int) -> None:
    """In some runs the bus is cut meanwhile, so that the nodes cannot correct each other."""
    replicas = (int(seed % 8 == 0), 0, 0)
    cluster = Cluster(seed, replicas, cluster_node_timeout=2000, cluster_require_full_coverage=seed % 2 == 0)
    breakage = Breakage([partial(cluster.ask_all, shard[0]) for shard in cluster.shards], cluster.rng)
    if seed % 3 == 0:
        hosts = [node.host for node in cluster.nodes]
        cluster.network.cut(hosts, hosts, BUS_PORT)
    breakage.apply()
    cluster.network.heal()
    status, report = run_tool(cluster, "fix", "--search-multiple-owners", "--yes", "--force")
    assert status == 0, report["errors"] + report["warnings"]
    cluster.run(1200)  # every node pings every other, which must not undo the repair
    assert cluster.is_settled()
    breakage.check_repaired()


def test_fix_does_not_give_away_the_slots_of_a_primary_whose_address_is_taken():
    cluster = Cluster(0, (0, 0, 0))
    *others, lost = cluster.nodes
    lost_id = lost.id
    lost.kill()
    lost.storage.files.clear()
    lost.start()
    cluster.run(3000)
    status, report = run_tool(cluster, "fix", "--yes")
    assert status == 1
    assert "their keys lost when they come back" in report["errors"][-1]
    assert all(node.view.nodes[lost_id].owns_slots for node in others)


@pytest.mark.parametrize("forbidden", ["dbsize", "cluster|countkeysinslot"])
def test_fix_does_not_take_a_refused_count_for_no_keys(forbidden):
    cluster = Cluster(0, (0, 0, 0))
    owner, holder, _ = cluster.nodes
    key = tag_of(0)
    cluster.ask(holder, "CLUSTER", "SETSLOT", 0, "IMPORTING", owner.id)
    cluster.ask_all(holder, [("ASKING",), ("SET", key, "only copy")])
    cluster.ask(holder, "ACL", "SETUSER", "default", f"-{forbidden}")
    if forbidden != "dbsize":
        with pytest.raises(CliError, match="NOPERM"):
            run_tool(cluster, "fix", "--yes")
        cluster.ask(holder, "ACL", "SETUSER", "default", "+@all")
    assert run_tool(cluster, "fix", "--force")[0] == 0
    assert cluster.ask(cluster.owner_of(0), "GET", key) == "only copy"


@pytest.mark.parametrize("seed", range(REPAIRS))
def test_fix_repairs_a_generated_broken_cluster(seed):
    break_and_fix(seed)


def test_a_fix_that_drops_stray_keys_is_found(monkeypatch):
    monkeypatch.setattr(KeyMover, "_migrate", lambda mover, route, keys, replace: ("FLUSHALL",))
    with pytest.raises(AssertionError, match="keys are lost"):
        for seed in range(20):
            break_and_fix(seed)


@pytest.mark.parametrize("side", ["source", "target"])
@pytest.mark.parametrize("message", [b"SNAPSHOT-EOF", b"GRANTED"])
def test_reshard_continues_after_a_failover(side, message):
    move = Move((1, 1, 0))
    victim = getattr(move, side)

    def kill(node, step):
        if victim.is_alive and isinstance(step, SendToPeer) and message in step.data:
            move.scheduler.after(5, victim.kill)

    move.source.before_step = kill
    status, report = run_tool(move, "reshard", "--to", move.target.id, "--ranges", "0-9", "--yes")
    assert (status, report["moved_slots"]) == (0, 10)
    assert move.owner_of(0) in move.shards[1] and move.ask(move.owner_of(0), "GET", KEY) == "value"


def test_reshard_waits_for_the_migration_of_a_killed_run():
    move = Move(rdb_key_save_delay=200_000)
    move.start()
    status, report = run_tool(move, "reshard", "--to", move.target.id, "--ranges", "0-19", "--yes")
    assert (status, report["moved_atomically"]) == (0, 10)


@pytest.mark.parametrize(("by", "key_counts"), [("keys", [4, 4, 4]), ("bytes", [1, 1, 10])])
def test_rebalance_evens_out_keys_or_bytes(by, key_counts):
    cluster = Cluster(0)
    sizes = [100_000, 100_000, *[10_000] * 10]
    cluster.ask_all(cluster.nodes[0], [("SET", tag_of(slot), "x" * size) for slot, size in enumerate(sizes)])
    assert run_tool(cluster, "rebalance", "--by", by)[0] == 0
    assert sorted(cluster.ask(node, "DBSIZE") for node in cluster.nodes) == key_counts


def test_del_node_drains_the_node_first():
    move = Move((1, 0, 0))
    removed = move.source.id
    planned = run_tool(move, "del-node", removed, "--dry-run")[1]
    assert run_tool(move, "reshard", "--to", move.target.id, "--slots", 9, "--from", removed, "--dry-run")[1][
        "moves"
    ]
    assert move.owner_of(0) is move.source
    status, report = run_tool(move, "del-node", removed, "--yes")
    assert (status, report["removed"], report["moved_keys"], report["moves"]) == (
        0,
        removed,
        1,
        planned["moves"],
    )
    assert move.ask(move.owner_of(0), "GET", KEY) == "value"
    assert all(removed not in node.view.nodes for node in move.nodes[1:])


def test_check_names_the_slots_and_the_command_that_repairs_them():
    move = Move()
    move.ask_all(
        move.source, [("CLUSTER", "SETSLOT", slot, "MIGRATING", move.target.id) for slot in (3, 4, 5)]
    )
    problem = {"slots": [[3, 5]], "problem": "are open", "command": f"shoal fix {move.source.host}:6379"}
    assert run_tool(move, "check")[1]["problems"] == [problem]


def test_fix_leaves_an_undecided_handoff_alone_and_check_names_the_way_out():
    move = Move()
    move.hold_in_handoff()
    move.target.kill()
    move.run_until(lambda: move.source.view.nodes[move.target.id].fail, "the failure is noticed")
    with pytest.raises(CliError, match="being migrated"):
        run_tool(move, "fix", "--yes", "--fix-with-unreachable-masters", "--timeout", 200)
    status, report = run_tool(move, "check")
    assert status == 1 and report["problems"][-1]["command"].endswith(f"CLUSTER FORGET {move.target.id}")


def test_fix_does_not_take_keepalives_for_progress():
    move = Move()
    move.hold_in_snapshot()
    started_ms = move.scheduler.now
    with pytest.raises(CliError, match="being migrated"):
        run_tool(move, "fix", "--yes", "--timeout", 5000)
    assert move.scheduler.now - started_ms < 10_000


def test_fix_ends_although_the_sources_replica_is_cut_off_during_a_migration():
    move = Move((1, 0, 0))
    move.hold_in_snapshot()
    move.cut_off_replica(0)
    assert run_tool(move, "fix", "--yes")[0] == 0
    assert move.ask(move.source, "GET", KEY) == "value"


def test_check_names_the_replica_that_a_migration_waits_for():
    move = Move((0, 1, 0))
    move.hold_in_snapshot()
    replica = move.cut_off_replica(1)
    move.run_until(lambda: "Waiting" in move.status(move.target)["message"], "the target waits")
    assert f"Waiting for replica {replica.id}" in str(run_tool(move, "check")[1]["problems"])


@pytest.mark.parametrize("moved", [1, 3])
def test_fix_keeps_both_values_after_redis_cli_ran_into_a_network_cut(moved):
    """These are the commands of `redis-cli --cluster fix`. It gives the slot to the node with more keys."""
    move, keys = Move(cluster_node_timeout=10_000), [f"{KEY}{suffix}" for suffix in ("", 1, 2, 3)]
    setslot, release = ("CLUSTER", "SETSLOT", 0), ("CLUSTER", "DELSLOTS", 0)
    move.ask_all(move.source, [("SET", key, "old") for key in keys])
    move.send_keys(*keys[:moved])
    owner, other, hidden = (
        (move.source, move.target, KEY) if moved == 1 else (move.target, move.source, keys[3])
    )
    move.network.cut([owner.host], [other.host])
    move.ask_all(owner, [(*setslot, "STABLE"), release, ("CLUSTER", "ADDSLOTS", 0), ("CLUSTER", "BUMPEPOCH")])
    move.ask_all(other, [release, (*setslot, "NODE", owner.id), (*setslot, "IMPORTING", owner.id)])
    assert "IOERR" in str(move.ask_all(other, [("MIGRATE", *owner.address, hidden, 0, 100)]))
    assert move.ask(owner, "SETNX", hidden, "new")
    move.network.heal()
    status, report = run_tool(move, "fix", "--force")
    (conflict,) = report["conflicts"]
    assert (status, move.ask(owner, "MGET", hidden, conflict["saved_as"])) == (0, ["new", "old"])
