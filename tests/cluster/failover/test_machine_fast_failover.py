"""Failover of a process that has exited: when it skips the node timeout, and when it must not."""

from __future__ import annotations

import pytest

from shoal.cluster import effects as fx
from shoal.cluster import events as ev
from shoal.cluster.bus.messages import (
    FAILING,
    Fail,
    FailoverAuthAck,
    FailoverAuthRequest,
    MessageFlag,
    MessageType,
    NodeFlag,
    Ping,
    Update,
)
from shoal.cluster.failover.election import MAX_REQUESTS
from tests.cluster.bitmaps import ranges_to_bitmap
from tests.cluster.stage import STANDARD, START_MS, A, B, C, D, E, F, Stage, member
from tests.cluster.world import ClusterWorld, Host, has_converged

TIMEOUT_MS = 15_000
AT_ONCE_MS = 10
OFFSET = 100


def fail_to_reconnect(stage: Stage, node: str, *, refused: bool = True) -> None:
    stage.now_ms += 100
    stage.step(ev.LinkClosed(stage.view.nodes[node].link.id))
    stage.step(ev.LinkClosed(stage.view.nodes[node].link.id, "error", refused))


def report(stage: Stage, *reporters: str, offset: int = 0) -> None:
    for node in reporters:
        gossip = (stage.entry(A, NodeFlag.PFAIL),)
        stage.receive(node, stage.ping(node, MessageType.PONG, gossip, replication_offset=offset))


def replica(members=STANDARD[:4], **settings: object) -> Stage:
    stage = Stage(D, members, node_timeout_ms=TIMEOUT_MS, **settings)
    stage.step(ev.ReplicationProgress(OFFSET, True, stage.now_ms))
    return stage


def progress(offset: int, seen_ms: int, **facts: bool) -> ev.ReplicationProgress:
    """That of a replica which has lost its link, and has all its writes in its files."""
    return ev.ReplicationProgress(offset, False, seen_ms, **{"has_current_files": True, **facts})


def lose_primary(stage: Stage, last_seen_ms: int = 0, **facts: bool) -> None:
    stage.step(progress(OFFSET, last_seen_ms or stage.now_ms, **facts))
    fail_to_reconnect(stage, A)
    report(stage, B, C)


def cluster(primaries: int, replicas: int, seed: int = 1) -> tuple[ClusterWorld, list[Host]]:
    world = ClusterWorld(seed, TIMEOUT_MS)
    hosts = world.cluster(primaries, replicas)
    for host in hosts[:primaries]:
        host.write(next(host.view.myself.slots()))
    world.run(200)
    for host in hosts:
        host.log.clear()
    return world, hosts


def is_whole(hosts: list[Host]) -> bool:
    is_quiescent = not any(node.is_failing for host in hosts for node in host.view.nodes.values())
    return is_quiescent and all(host.view.state_ok and has_converged(host, hosts) for host in hosts)


# Suspicion


def test_a_restarted_node_is_dialed_before_it_can_exit_again() -> None:
    stage = Stage(B)
    fail_to_reconnect(stage, A)
    stage.receive(A, stage.ping(A))
    assert [dial.node for dial in stage.emitted(fx.Connect)] == [A]


def test_a_voter_reports_a_refusal_to_the_shard_and_does_not_save_it() -> None:
    stage = Stage(B)
    fail_to_reconnect(stage, A)
    assert stage.view.nodes[A].pfail
    assert [node for node in (C, D, E) if stage.sent(Ping, to=node)] == [D, E]
    assert not any(node.flags & FAILING for node in stage.machine.saved().nodes)


def test_other_connection_errors_prove_nothing() -> None:
    stage = Stage(B)
    fail_to_reconnect(stage, A, refused=False)
    assert not stage.view.nodes[A].pfail


def test_a_node_that_has_not_started_yet_is_not_suspected() -> None:
    stage = Stage(B, connected=False)
    stage.step(ev.LinkClosed(stage.view.nodes[A].link.id, "error", refused=True))
    assert not stage.view.nodes[A].pfail


def test_a_refusal_at_a_new_address_proves_nothing() -> None:
    stage = Stage(B)
    stage.receive(A, stage.ping(A, bus_port=1), inbound=True)
    stage.step(ev.LinkClosed(-1))
    stage.step(ev.LinkClosed(stage.view.nodes[A].link.id, "error", refused=True))
    assert not stage.view.nodes[A].pfail


def test_a_node_is_alive_while_its_own_link_is_open() -> None:
    """For example, its accept queue is full."""
    stage = Stage(B)
    stage.receive(A, stage.ping(A), inbound=True)
    fail_to_reconnect(stage, A)
    assert not stage.view.nodes[A].pfail
    stage.step(ev.LinkClosed(-1))
    assert stage.view.nodes[A].pfail


# The primary's AOF


@pytest.mark.parametrize(
    ("settings", "allows"),
    [
        ({}, True),
        ({"has_aof": True}, False),
        ({"has_aof": True, "durable_replicas": 1}, True),
        ({"has_aof": True, "fast_failover": "yes"}, True),
        ({"fast_failover": "no"}, False),
    ],
)
def test_a_primary_tells_whether_to_wait_for_its_restart(settings: dict[str, object], allows: bool) -> None:
    assert (MessageFlag.REPLACE_EARLY in Stage(A, **settings).machine.header().message_flags) == allows


@pytest.mark.parametrize("me", [B, D], ids=["voter", "replica"])
@pytest.mark.parametrize("setting", ["auto", "yes"])
def test_only_yes_suspects_a_primary_that_has_not_allowed_it(me: str, setting: str) -> None:
    """The primary has an AOF, or is another server. A voter's silence also holds back an older replica."""
    stage = Stage(me, fast_failover=setting)
    stage.receive(A, stage.ping(A, MessageType.PONG, message_flags=MessageFlag.EXT_DATA))
    fail_to_reconnect(stage, A)
    assert stage.view.nodes[A].pfail == (setting == "yes")


@pytest.mark.parametrize("allows", [True, False])
def test_an_early_flag_outlasts_a_promotion_only_if_the_new_primary_allows_it(allows: bool) -> None:
    """The claim arrives after the refusal, so the new primary may have exited with writes in its AOF."""
    stage = replica(STANDARD)
    flags = MessageFlag.EXT_DATA | (MessageFlag.REPLACE_EARLY if allows else MessageFlag.NONE)
    stage.receive(E, stage.ping(E, MessageType.PONG, message_flags=flags))
    fail_to_reconnect(stage, E)
    stage.receive(B, Fail(stage.header(B), E))
    assert stage.view.nodes[E].failure.is_in_restart_grace
    stage.receive(B, Update(stage.header(B), 9, E, stage.view.nodes[A].bitmap))
    assert stage.view.myself.primary is stage.view.nodes[E]
    assert stage.view.nodes[E].is_failing == allows


# A primary that only seems to have exited


def serving_primary_loses_links(*nodes: str) -> Stage:
    stage = Stage(A, node_timeout_ms=TIMEOUT_MS)
    stage.wait(2100)
    assert stage.view.state_ok
    for node in nodes:
        stage.step(ev.LinkClosed(stage.view.nodes[node].link.id))
        stage.step(ev.LinkConnected(stage.view.nodes[node].link.id))  # a proxy accepts
    return stage


def test_a_primary_that_loses_its_links_serves_only_after_a_majority_has_answered() -> None:
    stage = serving_primary_loses_links(B, C, D)
    assert not stage.view.state_ok
    stage.pongs(D)
    stage.wait(2000)
    assert not stage.view.state_ok
    stage.receive(B, stage.ping(B), inbound=True)
    stage.wait(600)
    assert not stage.view.state_ok
    stage.pongs(B)
    assert not stage.view.state_ok
    stage.wait(600)
    assert stage.view.state_ok


@pytest.mark.parametrize("lost", [(B, C), (B, D, E)], ids=["no replica", "no majority"])
def test_a_primary_that_cannot_be_replaced_early_keeps_serving(lost: tuple[str, ...]) -> None:
    assert serving_primary_loses_links(*lost).view.state_ok


# The replica


def test_a_replica_needs_a_majority_of_reports() -> None:
    stage = replica()
    stage.step(progress(OFFSET, stage.now_ms))
    fail_to_reconnect(stage, A)
    report(stage, B)
    assert not stage.view.nodes[A].fail
    report(stage, C)
    assert stage.sent(FailoverAuthRequest)


def test_a_replica_first_reads_the_replication_stream_to_its_end() -> None:
    stage = replica()
    fail_to_reconnect(stage, A)
    report(stage, B, C)
    assert not stage.view.nodes[A].is_failing
    stage.step(progress(500, stage.now_ms))
    assert stage.sent(FailoverAuthRequest)[0].header.replication_offset == 500


@pytest.mark.slow
@pytest.mark.parametrize("obstacle", ["behind", "disconnected", "shutting down", "no failover", "turned off"])
def test_a_replica_that_is_not_ready_waits_for_the_node_timeout(obstacle: str) -> None:
    setting = "no" if obstacle == "turned off" else "auto"
    stage = replica(replica_no_failover=obstacle == "no failover", fast_failover=setting)
    stage.receive(A, stage.ping(A, replication_offset=OFFSET + (obstacle == "behind")))
    last_seen_ms = stage.now_ms
    if obstacle == "disconnected":
        stage.step(progress(OFFSET, stage.now_ms))
        stage.now_ms += 2000
    lose_primary(stage, last_seen_ms, may_take_over_early=obstacle != "shutting down")
    stage.wait(TIMEOUT_MS - 1)
    assert not stage.view.nodes[A].fail
    stage.wait(1)
    assert stage.view.nodes[A].fail


@pytest.mark.parametrize("end", ["saved", "node timeout"])
def test_a_winner_with_old_files_holds_its_votes_while_it_saves(end: str) -> None:
    stage = replica()
    lose_primary(stage, has_current_files=False)
    stage.votes(B, epoch=6)
    stage.votes(C, epoch=6)
    assert stage.emitted(fx.SaveSnapshot) and stage.view.myself.is_replica
    if end == "saved":
        stage.step(progress(OFFSET, START_MS))
    else:
        stage.wait(TIMEOUT_MS)
    assert stage.view.myself.is_primary


@pytest.mark.parametrize("suspended_ms", [TIMEOUT_MS - 1000, TIMEOUT_MS])
def test_a_replica_takes_over_early_only_within_its_lease(suspended_ms: int) -> None:
    stage = replica()
    stage.now_ms += suspended_ms
    lose_primary(stage)
    assert stage.view.nodes[A].fail == (suspended_ms < TIMEOUT_MS)


def test_a_full_sync_from_the_restarted_primary_starts_no_election() -> None:
    stage = replica()
    stage.receive(A, stage.ping(A, replication_offset=500))
    last_seen_ms = stage.now_ms
    lose_primary(stage)
    stage.step(progress(500, last_seen_ms))
    assert not stage.view.nodes[A].fail


@pytest.mark.parametrize("lead", [-1, 1])
def test_the_final_offsets_decide_which_sibling_starts_at_once(lead: int) -> None:
    stage = replica(STANDARD)
    lose_primary(stage)
    assert not stage.sent(Fail)
    report(stage, E, offset=OFFSET - lead)
    assert bool(stage.sent(FailoverAuthRequest)) == (lead > 0)


def test_a_silent_sibling_delays_the_election_only_briefly() -> None:
    stage = replica(STANDARD)
    lose_primary(stage)
    stage.wait(1300)
    assert stage.sent(FailoverAuthRequest)


# Asking again


@pytest.mark.parametrize("sign", ["rival", "newer epoch", "moved slot"])
def test_a_request_that_may_have_been_denied_is_repeated(sign: str) -> None:
    stage = replica((*STANDARD[:4], member(F, B)))
    lose_primary(stage)
    if sign == "rival":
        stage.request(F, epoch=6)
    elif sign == "newer epoch":
        stage.receive(B, stage.ping(B, current_epoch=7))
    else:
        stage.receive(B, stage.ping(B, slots=ranges_to_bitmap(((5460, 10922),))))
    stage.wait(300)
    assert len(stage.sent(FailoverAuthRequest, to=B)) == 1


def test_repeats_are_limited_and_votes_count_for_their_own_epoch() -> None:
    stage = replica()
    lose_primary(stage)
    epochs = [6]
    for _ in range(10):
        stage.receive(B, stage.ping(B, current_epoch=stage.view.current_epoch + 1))
        effects = stage.effects
        stage.effects = effects + stage.wait(1000)
        epochs += [request.header.current_epoch for request in stage.sent(FailoverAuthRequest, to=B)]
    assert len(epochs) == MAX_REQUESTS
    stage.votes(B, epoch=6)
    stage.votes(C, epoch=epochs[-1])
    assert stage.view.myself.is_replica
    stage.votes(C, epoch=6)
    assert (stage.view.myself.is_primary, stage.view.myself.config_epoch) == (True, 6)


def test_a_voter_votes_again_for_the_same_replica() -> None:
    stage = Stage(B)
    stage.fails(A, by=C)
    stage.request(D, epoch=6)
    stage.request(D, epoch=7)
    assert stage.sent(FailoverAuthAck)


# Whole clusters


@pytest.mark.slow
@pytest.mark.parametrize("replicas", [1, 2, 3])
def test_one_shard_fails_over_again_and_again_while_the_others_serve(replicas: int) -> None:
    world, hosts = cluster(3, replicas)
    shard = [hosts[0], *hosts[3 : 3 + replicas]]
    for _ in range(5):
        (primary,) = [host for host in shard if host.view.myself.owns_slots]
        world.crash(primary)
        world.until(lambda: len(world.primaries()) == 3, AT_ONCE_MS)
        world.run(50)
        world.restart(primary)
        world.until(lambda: is_whole(hosts), 500)
        world.run(200)
    assert not hosts[1].emitted(fx.ClusterStateChanged)


@pytest.mark.slow
@pytest.mark.parametrize("gap_ms", range(4))
@pytest.mark.parametrize("order", [1, -1])
def test_two_primaries_are_killed_together(gap_ms: int, order: int) -> None:
    world, hosts = cluster(5, 1)
    for host in hosts[:2][::order]:
        world.crash(host)
        world.run(gap_ms)
    world.until(lambda: len(world.primaries()) == 5, 400)


@pytest.mark.parametrize("killed", [1, 2])
def test_primaries_without_replicas_have_the_node_timeout_to_restart(killed: int) -> None:
    world, hosts = cluster(3, 0)
    for host in hosts[:killed]:
        world.crash(host)
    world.run(TIMEOUT_MS - 1000)
    for host in hosts[:killed]:
        world.restart(host)
    world.until(lambda: is_whole(hosts), 2100)
    assert not hosts[2].emitted(fx.ClusterStateChanged) and not hosts[2].sent(Fail)
    for host in hosts[:killed]:
        world.crash(host)
    world.until(lambda: not hosts[2].view.state_ok, TIMEOUT_MS + AT_ONCE_MS)


@pytest.mark.slow
def test_a_killed_replica_fails_at_once_but_has_the_node_timeout_before_another_migrates() -> None:
    world, hosts = cluster(3, 2)
    for host in hosts[3:5]:
        world.crash(host)
    world.until(lambda: all(host.sees(hosts[3]).fail for host in hosts if host.alive), AT_ONCE_MS)
    assert world.until(lambda: any(host.follows == hosts[0].id for host in hosts[5:])) > TIMEOUT_MS


def test_a_primary_that_returns_during_the_election_serves_nothing_and_follows_the_winner() -> None:
    world, hosts = cluster(3, 1)
    world.crash(hosts[0])
    world.until(lambda: bool(hosts[3].sent(FailoverAuthRequest)))
    world.restart(hosts[0])
    world.until(lambda: hosts[0].view.state_ok)
    assert hosts[0].follows == hosts[3].id
    world.until(lambda: is_whole(hosts), 500)


def test_a_primary_serves_again_if_its_replica_dies_during_the_election() -> None:
    world, hosts = cluster(3, 1)
    world.crash(hosts[0])
    world.until(lambda: hosts[1].sees(hosts[0]).fail)
    world.crash(hosts[3])
    world.run(2100)
    for host in (hosts[0], hosts[3]):
        world.restart(host)
    world.until(lambda: is_whole(hosts), 2100)
    assert not hosts[1].emitted(fx.ClusterStateChanged)


@pytest.mark.slow
@pytest.mark.parametrize("gap_ms", [0, 1, 2, 4, 300])
def test_a_cluster_stops_and_starts_node_by_node(gap_ms: int) -> None:
    world, hosts = cluster(3, 1)
    for host in hosts:
        world.crash(host)
        host.disk = host.machine.saved()
        world.run(gap_ms)
    world.run(100)
    world.restart(hosts[0])
    world.run(3000)
    assert not hosts[0].view.state_ok, "it may have been replaced"
    for host in hosts[1:]:
        world.restart(host)
        world.run(gap_ms)
    world.until(lambda: is_whole(hosts), 2100)
