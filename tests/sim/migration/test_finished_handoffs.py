"""A replica's nodes.conf and its snapshot may disagree about a migration after a restart."""

from __future__ import annotations

import errno

import pytest

from shoal.cluster.state.handoff_state import Stage
from tests.sim.migration.move import KEY, Move
from tests.sim.nodes.cluster import tag_of
from tests.sim.nodes.node import Node
from tests.unit.server.client import fields


def stages(node: Node) -> list[Stage]:
    return [handoff.stage for handoff in node.view.handoffs.values()]


def full_syncs_of(move: Move, primary: Node) -> str:
    return fields(move.ask(primary, "INFO", "stats"))["sync_full"]


def restart_with_partial_resync(move: Move, replica: Node) -> None:
    primary = move.shards[0 if replica in move.shards[0] else 1][0]
    full_syncs = full_syncs_of(move, primary)
    replica.kill()
    replica.nodes_conf.error = None
    replica.start()
    assert stages(replica)
    move.run(3000)
    assert full_syncs_of(move, primary) == full_syncs


def move_with_keys() -> Move:
    move = Move((1, 1, 0), appendonly=False)
    move.ask_all(move.source, [("SET", tag_of(0), "moves"), ("SET", tag_of(200), "stays")])
    move.ask(move.target, "SET", tag_of(next(iter(move.target.view.myself.slots()))), "stays")
    return move


@pytest.mark.parametrize("shard", [0, 1], ids=["source", "target"])
def test_a_replica_drops_a_handoff_whose_end_it_could_not_save(shard):
    move = move_with_keys()
    primary, replica = move.shards[shard]

    def break_nodes_conf(node):
        if stages(replica) and not stages(primary):
            replica.nodes_conf.error = OSError(errno.EIO, "Input/output error")

    primary.after_turn = break_nodes_conf
    move.start()
    move.run(3000)
    primary.after_turn = lambda node: None
    assert not any(map(stages, move.nodes))
    assert move.owner_of(0) is move.target
    move.ask(replica, "SAVE")
    restart_with_partial_resync(move, replica)
    assert not stages(replica)


def test_a_replica_keeps_a_handoff_that_began_after_its_snapshot():
    move = move_with_keys()
    replica = move.shards[0][1]
    move.run(500)
    move.ask(replica, "SAVE")
    move.hold_in_handoff()
    seen = []
    replica.after_turn = lambda node: seen.append((node.view.myself.is_replica, stages(node)))
    restart_with_partial_resync(move, replica)
    assert {tuple(each) for is_replica, each in seen if is_replica} == {(Stage.LEAVING,)}


@pytest.mark.parametrize("appendonly", [False, True], ids=["snapshot", "AOF"])
@pytest.mark.parametrize("option", ["FORCE", "TAKEOVER"])
def test_a_replica_does_not_delete_the_last_copy_of_an_import_whose_end_it_could_not_save(appendonly, option):
    move = Move((0, 1, 0), appendonly=appendonly)
    replica = move.shards[1][1]
    move.ask(move.target, "SET", tag_of(next(iter(move.target.view.myself.slots()))), "stays")
    move.hold_in_snapshot()
    move.run_until(lambda: stages(replica) == [Stage.ARRIVING], "the replica has saved the import")
    replica.nodes_conf.error = OSError(errno.EIO, "Input/output error")
    replica.pause()
    move.source.server.config.rdb_key_save_delay = 0
    move.run_until(lambda: not stages(move.target) and not stages(move.source), "the migration ends")
    replica.resume()
    move.run(3000)
    move.ask(replica, "SAVE")
    for node in (replica, move.target):
        node.kill()
    replica.nodes_conf.error = None
    replica.start()
    move.run(3000)
    move.ask(replica, "CLUSTER", "FAILOVER", option)
    move.run(3000)
    assert replica.server.is_primary
    assert move.ask(replica, "CLUSTER", "GETKEYSINSLOT", 0, 10) == [KEY]
    if option == "FORCE":
        assert move.ask(replica, "GET", KEY) == "value"


def test_a_promoted_replica_discards_an_old_snapshots_keys_of_slots_that_were_moving_back():
    move = Move((1, 0, 0), appendonly=False)
    primary, replica = move.shards[0]
    move.ask_all(primary, [("SET", tag_of(200), "stays"), ("WAIT", 1, 0)])
    move.ask(replica, "SAVE")
    move.start()
    move.finish()
    move.source, move.target = move.target, primary
    move.hold_in_snapshot()
    move.run_until(lambda: stages(replica) == [Stage.ARRIVING], "the replica has saved the import")
    for node in (replica, primary):
        node.kill()
    replica.start()
    assert len(replica.server.keyspace) == 2
    move.run(3000)
    move.ask(replica, "CLUSTER", "FAILOVER", "FORCE")
    move.run_until(move.is_settled, "the replica takes over")
    assert move.ask(replica, "KEYS", "*") == [tag_of(200)]
