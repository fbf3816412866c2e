"""A replica's data files tell which keys are an unfinished import, even if its nodes.conf does not."""

import pytest

from tests.sim.migration.move import KEY, Move

FILES = {
    "aof": ({"appendonly": True}, None),
    "rewritten aof": ({"appendonly": True}, "BGREWRITEAOF"),
    "aof of commands": ({"appendonly": True, "aof_use_rdb_preamble": False}, "BGREWRITEAOF"),
    "snapshot": ({"save": ((3600, 1),)}, "BGSAVE"),
}


def with_replica(files):
    move = Move((0, 1, 0), cluster_replica_validity_factor=0, **files)
    return move, move.shards[1][1]


def crash_shard_and_promote(move, replica):
    move.crash_and_restart(replica, move.target)
    move.run_until(lambda: replica.view.myself.owns_slots, "the replica takes over")


@pytest.mark.parametrize(("files", "command"), FILES.values(), ids=FILES)
def test_a_promoted_replica_discards_the_import_that_it_could_not_save(files, command):
    move, replica = with_replica(files)
    replica.nodes_conf.error = OSError(5, "Input/output error")
    move.hold_in_snapshot()
    move.run_until(lambda: len(replica.server.keyspace), "the replica has the key")
    if command:
        move.ask(replica, command)
    move.run(1500)
    crash_shard_and_promote(move, replica)
    move.run_until(lambda: not len(replica.server.keyspace), "it has deleted its copy")
    assert move.ask(move.source, "GET", KEY) == "value"


@pytest.mark.parametrize(("files", "command"), FILES.values(), ids=FILES)
def test_it_keeps_the_keys_of_an_import_that_has_succeeded_since(files, command):
    move, replica = with_replica(files)
    move.hold_in_snapshot()
    move.run_until(lambda: len(replica.server.keyspace), "the replica has the key")
    if command:
        move.ask(replica, command)
    move.run(500)
    assert move.finish()["state"] == "success"
    move.run(1500)
    crash_shard_and_promote(move, replica)
    move.run_until(lambda: replica.view.state_ok, "it serves")
    assert not replica.view.handoffs
    assert move.ask(replica, "GET", KEY) == "value"
