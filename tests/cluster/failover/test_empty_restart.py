"""A primary that restarts empty stands aside for a replica with the data, and returns if there is none."""

from __future__ import annotations

from itertools import takewhile

import pytest

from shoal.cluster import effects as fx
from shoal.cluster.bus.messages import Fail, FailoverAuthAck
from tests.cluster.stage import STANDARD, TIMEOUT_MS, A, B, C, D, E, Stage, member
from tests.cluster.world import ClusterWorld, has_converged


def closed_inbound_links(stage: Stage) -> list[int]:
    return [close.link for close in stage.emitted(fx.CloseLink) if close.link < 0]


def test_a_primary_that_restarts_empty_does_not_wipe_its_replica() -> None:
    world = ClusterWorld()
    hosts = world.cluster(3, 1)
    primary, replica = hosts[0], hosts[3]
    primary.write(0)
    world.run(1000)
    world.crash(primary)
    world.run(50)
    primary.log.clear()
    world.restart(primary, keep_data=False)
    world.until(lambda: replica.view.myself.is_primary and primary.view.myself.is_replica)
    world.run(2000)
    assert replica.keys == {0: 1} and primary.keys == {0: 1}
    as_primary = takewhile(lambda effect: not isinstance(effect, fx.FollowPrimary), primary.log)
    assert fx.ClusterStateChanged(ok=True) not in as_primary and not primary.view.feigns_failure


def test_an_empty_primary_is_silent_while_it_waits() -> None:
    stage = Stage(A, keys={}, connected=False)
    assert stage.view.feigns_failure and not stage.view.state_ok
    stage.receive(B, stage.ping(B))
    assert not stage.emitted(fx.Send)


@pytest.mark.parametrize(("quiet_ms", "votes"), [(None, 1), (TIMEOUT_MS, 0), (2 * TIMEOUT_MS + 1, 1)])
def test_a_silent_primary_votes_against_one_that_it_does_not_hear(quiet_ms: int | None, votes: int) -> None:
    stage = Stage(A, (*STANDARD[:3], member(D, A), member(E, B)), keys={}, connected=False)
    if quiet_ms is not None:
        stage.receive(B, stage.ping(B))
        stage.wait(quiet_ms)
    stage.request(E, epoch=6)
    assert len(stage.sent(FailoverAuthAck)) == votes
    assert not votes or stage.comes_before(fx.PersistConfig, FailoverAuthAck)


def test_it_resigns_once_on_each_link_when_all_replicas_have_reported() -> None:
    stage = Stage(A, keys={}, connected=False)
    stage.receive(B, stage.ping(B))
    stage.receive(D, stage.ping(D, replication_offset=10))
    assert not stage.emitted(fx.Send)
    stage.receive(E, stage.ping(E))
    assert [message.node for message in stage.sent(Fail)] == [A, A, A]
    stage.receive(C, stage.ping(C))
    assert len(stage.emitted(fx.Send)) == len(stage.sent(Fail, to=C)) == 1


def test_it_makes_a_quiet_replica_reconnect_before_it_gives_up() -> None:
    stage = Stage(A, STANDARD[:4], keys={}, connected=False)
    for _ in range(10):
        stage.receive(D, stage.ping(D, replication_offset=10))
        stage.wait(3 * TIMEOUT_MS)
        assert len(closed_inbound_links(stage)) == 1 and stage.view.feigns_failure
    stage.wait(2 * TIMEOUT_MS)
    assert not stage.view.feigns_failure


@pytest.mark.slow
def test_primaries_that_restart_empty_at_new_addresses_are_replaced() -> None:
    world = ClusterWorld()
    hosts = world.cluster(3, 1, fast_failover="no")
    for host in hosts[:3]:
        host.write(host.view.myself.slot_bits.bit_length() - 1)
    world.run(1000)
    for number, host in enumerate(hosts[:3]):
        world.crash(host)
        host.ip = f"10.0.1.{number}"
        world.restart(host, keep_data=False)
    world.until(lambda: world.primaries() == hosts[3:] and all(host.view.state_ok for host in hosts))


@pytest.mark.slow
@pytest.mark.parametrize("away_ms", [0, 5000])
def test_an_empty_primary_at_a_new_address_follows_its_successor_without_waiting(away_ms: int) -> None:
    world = ClusterWorld()
    hosts = world.cluster(3, 1)
    primary, replica = hosts[0], hosts[3]
    primary.write(0)
    world.run(1000)
    world.crash(primary)
    world.run(away_ms)
    primary.ip = "10.0.1.0"
    world.restart(primary, keep_data=False)
    world.until(lambda: replica.view.myself.is_primary)
    world.until(lambda: primary.keys == {0: 1} and has_converged(primary, hosts), limit_ms=1000)


def test_an_empty_primary_serves_if_nobody_replaced_it_in_time() -> None:
    stage = Stage(A, keys={}, connected=False)
    stage.wait(4999)
    assert stage.view.feigns_failure
    stage.wait(1)
    assert not stage.view.feigns_failure and {c.node for c in stage.emitted(fx.Connect)} == {B, C, D, E}


def test_a_whole_cluster_that_restarts_empty_does_not_wait() -> None:
    world = ClusterWorld()
    hosts = world.cluster(3, 1)
    world.run(1000)
    for host in hosts:
        world.crash(host)
    for host in hosts:
        world.restart(host, keep_data=False)
    world.until(lambda: all(host.view.state_ok for host in hosts), limit_ms=3000)
    assert all(has_converged(host, hosts) for host in hosts)


def test_an_empty_primary_without_replicas_does_not_wait() -> None:
    stage = Stage(B, keys={})
    assert not stage.view.feigns_failure


def test_links_with_unanswered_pings_are_closed_when_the_silence_ends() -> None:
    stage = Stage(A, keys={}, connected=False)
    stage.receive(B, stage.ping(B))
    assert stage.view.feigns_failure
    inbound = [link for link in stage.view.links if link < 0]
    stage.wait(5000)
    assert not stage.view.feigns_failure
    assert inbound
    assert closed_inbound_links(stage) == inbound
    assert not [link for link in stage.view.links if link < 0]
