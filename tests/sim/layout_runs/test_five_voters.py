"""A self-managing cluster with enough nodes keeps its quorum after the loss of any two."""

from __future__ import annotations

from collections import Counter

import pytest

from shoal.cluster.settings import Layout
from tests.sim.checkers.voters import wrong_voters
from tests.sim.layout_runs.fleet import Fleet
from tests.sim.layout_runs.scenarios import DURABLE, KEY, LONG_MS, kill, replica_of, three_shards
from tests.sim.layout_runs.writers import Writers
from tests.sim.nodes.node import Node


def primaries(fleet: Fleet) -> list[Node]:
    return [node for node in fleet.alive if node.view.myself.owns_slots]


def voters(fleet: Fleet) -> list[Node]:
    return [node for node in fleet.nodes if node.id in primaries(fleet)[0].view.voter_ids]


def extra_voters(fleet: Fleet) -> list[Node]:
    return [node for node in voters(fleet) if not node.view.myself.owns_slots]


@pytest.mark.parametrize(
    ("layout", "spares", "count"),
    [
        (Layout(1, 1), 3, 3),
        (Layout(1, 2), 2, 5),
        (Layout(2, 2), 1, 6),
        (Layout(3, 0), 1, 3),
        (Layout(4, 1), 0, 5),
    ],
    ids=str,
)
def test_five_nodes_vote_unless_they_are_too_few_or_most_would_be_spares(layout, spares, count):
    fleet = Fleet(0, layout.nodes + spares, layout).settle()
    assert len(voters(fleet)) == count
    assert not wrong_voters(fleet.nodes)


def test_five_primaries_vote_as_in_redis():
    fleet = Fleet(0, 6, Layout(5, 0)).settle()
    assert fleet.info(fleet.nodes[0])["cluster_voting"] == "primaries"


@pytest.mark.parametrize(
    ("zones", "votes"), [("aaaaabbcc", [1, 2, 2]), ("aaaabc", [1, 1, 1]), ("aaabbb", [2, 3])]
)
def test_extra_voters_make_no_zone_indispensable(zones, votes):
    fleet = Fleet(0, 0, Layout(3, len(zones) // 3 - 1))
    for zone in zones:
        fleet.add(availability_zone=zone)
    counts = Counter(node.view.myself.zone for node in voters(fleet.settle()))
    assert sorted(counts.values()) == votes
    for zone, count in counts.items():
        assert count < 3 or sum(node.view.myself.zone == zone for node in primaries(fleet)) >= 2


@pytest.mark.parametrize("directives", [{}, DURABLE], ids=["default", "durable"])
def test_nine_nodes_serve_without_two_primaries(directives):
    fleet = Fleet(0, 9, Layout(3, 2), appendonly=True, **directives).settle()
    writers = Writers(fleet)
    kill(*primaries(fleet)[:2])
    fleet.run_until(lambda: fleet.is_settled() and not wrong_voters(fleet.alive), "five others vote")
    writers.check(is_durable=bool(directives))


def test_the_primaries_serve_without_any_replica_after_failovers():
    fleet = three_shards()
    for primary in primaries(fleet):
        successor = replica_of(fleet, primary)
        before = voters(fleet)
        fleet.ask(successor, "CLUSTER", "FAILOVER")
        assert set(voters(fleet.settle())) <= {*before, successor}
    kill(*(replica_of(fleet, primary) for primary in primaries(fleet)))
    fleet.run(LONG_MS)
    assert fleet.ask(fleet.owner_of(0), "SET", KEY, "value") == "OK"


def test_all_primaries_can_hand_over_and_stop_at_once():
    fleet = Fleet(0, 9, Layout(3, 2), shutdown_on_sigterm=("failover",), **DURABLE).settle()
    for primary in primaries(fleet):
        primary.terminate()
    fleet.run(LONG_MS)
    assert len(fleet.alive) == 6
    assert fleet.is_settled() and not wrong_voters(fleet.alive)


@pytest.mark.parametrize("directives", [{}, DURABLE], ids=["default", "durable"])
def test_takeovers_override_the_quorum_once_most_primaries_work(directives):
    fleet = three_shards(3, **directives)
    writers = Writers(fleet)
    first, second, _ = (replica_of(fleet, primary) for primary in primaries(fleet))
    before = first.view.voters
    for primary in primaries(fleet):
        primary.pause()
    lost = primaries(fleet)
    fleet.ask(first, "CLUSTER", "FAILOVER", "TAKEOVER")
    fleet.run(LONG_MS)
    assert first.view.voters == before
    kill(*lost)
    fleet.ask(second, "CLUSTER", "FAILOVER", "TAKEOVER")
    assert not wrong_voters(fleet.settle().alive)
    writers.check(is_durable=bool(directives))


def test_a_past_takeover_overrides_no_quorum():
    fleet = three_shards()
    successor = replica_of(fleet, fleet.owner_of(0))
    fleet.ask(successor, "CLUSTER", "FAILOVER", "TAKEOVER")
    minority = {successor.host, fleet.settle().owner_of(8000).host}
    before = successor.view.voters
    fleet.network.cut(sorted(minority), sorted(set(fleet.hosts()) - minority))
    fleet.run(LONG_MS)
    assert successor.view.voters == before and not successor.view.state_ok


def test_a_node_that_cannot_save_its_vote_loses_it():
    fleet = three_shards()
    broken = extra_voters(fleet)[0]
    broken.nodes_conf.remove_one_reserve()
    broken.storage.free_bytes = 0
    fleet.ask(min(primaries(fleet), key=lambda node: node.view.myself.config_epoch), "CLUSTER", "BUMPEPOCH")
    fleet.run(LONG_MS)
    assert broken not in voters(fleet) and len(voters(fleet)) == 5


def test_a_node_in_a_crash_loop_loses_its_vote_once():
    fleet = three_shards()
    crashing = extra_voters(fleet)[0]
    lists = set()
    for _ in range(4):
        crashing.kill()
        fleet.run(300)
        fleet.restart(crashing)
        fleet.run(1000)
        lists.add(fleet.owner_of(0).view.voters)
    assert len(lists) == 1
    assert crashing not in voters(fleet) and len(voters(fleet)) == 5
