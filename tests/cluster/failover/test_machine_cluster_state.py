"""The cluster state, empty restarts, replica migration, and crashes between effects."""

from __future__ import annotations

from dataclasses import replace

import pytest

from shoal.cluster import effects as fx
from shoal.cluster import events as ev
from shoal.cluster.bus.messages import FailoverAuthAck, NodeFlag
from shoal.cluster.state.saved import SavedConfig
from tests.cluster.stage import A, B, C, D, E, F, Stage, member
from tests.cluster.world import ClusterWorld, has_converged


def test_one_uncovered_slot_fails_the_cluster_if_full_coverage_is_required() -> None:
    world = ClusterWorld()
    hosts = world.cluster(3, 1)
    hosts[0].ask(ev.DelSlots((0,)))
    assert not hosts[0].view.state_ok


def test_an_uncovered_slot_is_tolerated_if_full_coverage_is_not_required() -> None:
    world = ClusterWorld()
    hosts = world.cluster(3, 1, require_full_coverage=False)
    hosts[0].ask(ev.DelSlots((0,)))
    assert hosts[0].view.state_ok


def test_a_failed_slot_owner_fails_the_cluster() -> None:
    stage = Stage(D)
    stage.pongs(A, B, C, E)
    assert stage.view.state_ok
    stage.fails(C, by=B)
    assert stage.emitted(fx.ClusterStateChanged) == [fx.ClusterStateChanged(ok=False)]
    assert "Cluster state changed: fail" in stage.log_lines()


@pytest.mark.slow
def test_a_primary_back_from_a_minority_waits_before_it_serves() -> None:
    world = ClusterWorld()
    hosts = world.cluster(3, 1, replica_no_failover=True)
    world.run(1000)
    world.partition([hosts[0]], hosts[1:])
    world.run(10_000)
    world.heal()
    reachable = world.until(lambda: not any(node.is_failing for node in hosts[0].view.nodes.values()))
    assert not hosts[0].view.state_ok
    assert world.until(lambda: hosts[0].view.state_ok) + reachable >= 900


def test_a_primary_that_restarts_with_slots_waits_two_seconds() -> None:
    stage = Stage(B)
    assert not stage.view.state_ok
    stage.now_ms += 1999
    stage.pongs(A, C, D, E)
    assert not stage.view.state_ok
    stage.now_ms += 1
    stage.pongs(A, C, D, E)
    assert stage.view.state_ok


def test_a_restarted_primary_waits_regardless_of_its_first_event() -> None:
    stage = Stage(B, first=ev.ReplicationProgress(0))
    stage.pongs(A, C, D, E)
    assert not stage.view.state_ok


# Replica migration


@pytest.mark.slow
def test_a_spare_replica_moves_to_a_primary_that_lost_its_last() -> None:
    world = ClusterWorld()
    hosts = world.cluster(3, 2)
    world.run(1000)
    for replica in hosts[3:5]:
        world.crash(replica)
    world.until(lambda: any(host.follows == hosts[0].id for host in hosts[5:]), limit_ms=15_000)
    world.run(10_000)
    assert sum(host.follows == hosts[0].id for host in hosts[5:]) == 1


@pytest.mark.slow
def test_the_last_replica_of_a_primary_stays_even_without_a_barrier() -> None:
    world = ClusterWorld()
    hosts = world.cluster(3, 1, migration_barrier=0)
    world.crash(hosts[3])
    world.run(12_000)
    assert [len(host.emitted(fx.FollowPrimary)) for host in hosts[4:]] == [1, 1]


def test_a_primary_that_never_had_replicas_attracts_none() -> None:
    members = (member(A, epoch=1), member(B, epoch=2), member(C, epoch=3), member(D, A), member(E, A))
    stage = Stage(D, members)
    for _ in range(70):
        stage.wait(100)
        stage.pongs(A, B, C, E)
    assert stage.view.myself.primary is stage.view.nodes[A]


def test_a_promoted_replica_is_a_target_for_replica_migration() -> None:
    stage = Stage(B)
    stage.receive(D, stage.ping(D, replica_of=None, config_epoch=6, current_epoch=6))
    assert stage.view.nodes[D].migrate_to


# Crashes


def test_a_crash_after_any_effect_loses_no_announced_epoch_or_vote() -> None:
    """Replay a vote and a promotion, crash after each effect in turn, and compare disk with wire."""
    for disk, trail in (_vote(), _promotion()):
        for effect, saved in trail:
            if isinstance(effect, fx.PersistConfig):
                disk = saved
            if not isinstance(effect, fx.Send) or (header := effect.message.header) is None:
                continue
            assert disk.current_epoch >= header.current_epoch
            assert not isinstance(effect.message, FailoverAuthAck) or disk.last_vote_epoch == 6
            me = next(node for node in disk.nodes if node.flags & NodeFlag.MYSELF)
            assert header.replica_of is not None or me.config_epoch == header.config_epoch


def _vote() -> tuple[SavedConfig, list[tuple[fx.Effect, SavedConfig]]]:
    stage = Stage(B)
    stage.fails(A, by=C)
    before = stage.machine.saved()
    effects = stage.request(D, epoch=6)
    return before, [(effect, stage.machine.saved()) for effect in effects]


def _promotion() -> tuple[SavedConfig, list[tuple[fx.Effect, SavedConfig]]]:
    stage = Stage(D, (member(A, epoch=1), member(B, epoch=2), member(C, epoch=3), member(D, A)))
    stage.step(ev.ReplicationProgress(100, True, stage.now_ms))
    before = stage.machine.saved()
    trail: list[tuple[fx.Effect, SavedConfig]] = []
    trail += [(effect, stage.machine.saved()) for effect in stage.fails(A, by=B)]
    trail += [(effect, stage.machine.saved()) for effect in stage.votes(B, epoch=6)]
    trail += [(effect, stage.machine.saved()) for effect in stage.votes(C, epoch=6)]
    return before, trail


@pytest.mark.slow
def test_the_cluster_converges_after_random_crashes() -> None:
    for seed in range(3):
        world = ClusterWorld(seed=seed)
        hosts = world.cluster(3, 1)
        for _ in range(6):
            victim = world.rng.choice(hosts)
            world.crash(victim)
            world.run(world.rng.randrange(200, 4000))
            world.restart(victim)
            world.run(world.rng.randrange(200, 2000))
        world.run(30_000)
        assert all(host.view.state_ok and has_converged(host, hosts) for host in hosts)
        assert len({host.view.myself.config_epoch for host in world.primaries()}) == 3


def test_contradictory_saved_state_is_refused() -> None:
    orphan = replace(member(D, A), primary=F)
    try:
        Stage(B, (member(B), orphan))
    except ValueError as error:
        assert F in str(error)
    else:
        raise AssertionError("accepted a replica of an unknown node")
