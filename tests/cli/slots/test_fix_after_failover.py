"""`shoal fix` after the source or target of open slots has failed, with or without a successor."""

from __future__ import annotations

import pytest

from tests.cli.conftest import SHOAL_SERVER, Nodes, ask, eventually, node_id, shoal, shoal_process
from tests.cli.slots.failovers import KEYS, SLOTS, half_move, port, require_whole, take_over
from tests.cli.slots.failovers import shards as shards
from tests.cli.slots.slot_keys import read
from tests.cli.twins import own_line
from tests.support.peers import REDIS7_CLI, REDIS7_SERVER, REDIS88_SERVER, needs

pytestmark = [pytest.mark.processes, needs(REDIS7_SERVER, REDIS7_CLI)]


def test_open_slots_are_repaired_after_their_source_is_failed_over(shards: list[str], nodes: Nodes) -> None:
    source, target, third, successor = shards[:4]
    half_move(source, target)
    nodes.kill(port(source))
    take_over(successor, [target, third])
    fixed = shoal("fix", third, "--yes")
    if nodes.program == REDIS7_SERVER:  # its successor knows no open slots, so the moved keys are stray
        assert fixed.status == 1 and "stray keys" in fixed.out + fixed.err
        fixed = shoal("fix", third, "--yes", "--force")
    assert fixed.status == 0, fixed
    owners = [address for address in (successor, target) if ask(address, "DBSIZE") == len(KEYS)]
    assert len(owners) == 1
    require_whole(third, owners[0])


@pytest.mark.parametrize(
    "server_program", [SHOAL_SERVER, REDIS7_SERVER, pytest.param(REDIS88_SERVER, marks=needs(REDIS88_SERVER))]
)
def test_a_move_continues_to_the_successor_of_its_dead_target(shards: list[str], nodes: Nodes) -> None:
    source, target, third, _, successor = shards[:5]
    half_move(source, target)
    nodes.kill(port(target))
    take_over(successor, [source, third])
    fixed = shoal("fix", third, "--yes")
    assert fixed.status == 0, fixed
    require_whole(third, successor)


def test_a_move_whose_target_became_a_replica_is_repaired_in_one_run(shards: list[str]) -> None:
    source, target, third, _, successor = shards[:5]
    half_move(source, target)
    ask(successor, "CLUSTER FAILOVER")
    eventually(lambda: "master" in own_line(successor), "the replica has taken over")
    eventually(lambda: "slave" in own_line(target), "the former primary follows")
    fixed = shoal("fix", third, "--yes")
    assert fixed.status == 0, fixed
    require_whole(third, successor)


def test_only_slots_with_keys_on_a_dead_node_stay_open(cluster: list[str], nodes: Nodes) -> None:
    (target,) = nodes.start(1)
    assert shoal("add-node", target, cluster[0]).status == 0
    source, third = cluster[:2]
    half_move(source, target, replicas=0)
    ask(third, "CLUSTER SETSLOT", 9, "IMPORTING", node_id(source))
    nodes.kill(port(target))
    stopped = shoal("fix", third, "--yes")
    assert stopped.status == 1
    assert "[ERR] Slots [0-3] stay open" in stopped.out and target in stopped.out
    assert "[9-<-" not in own_line(third)
    assert own_line(source).count("->-") == len(SLOTS)
    given_up = shoal_process("fix", third, "--yes", "--fix-with-unreachable-masters")
    assert given_up.status == 0, given_up
    assert read(source, KEYS[1::2])
