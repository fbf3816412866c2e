"""Nodes that come back at other addresses, announce names, or cannot be reached."""

from __future__ import annotations

from dataclasses import replace
from itertools import pairwise

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from shoal.cluster import effects as fx
from shoal.cluster import events as ev
from shoal.cluster.bus.messages import Extensions, MessageType, Ping
from shoal.cluster.bus.wire import decode, encode
from shoal.cluster.nodes_conf.config_file import format_config, parse_config
from shoal.cluster.reports import cluster_nodes
from shoal.cluster.state.unsaved import SavedIdentity
from tests.cluster.stage import TIMEOUT_MS, A, B, C, F, Stage
from tests.cluster.world import PORT, ClusterWorld, Host, has_converged, knows_all

LONG_NAME = "redis-cluster-0.redis-cluster-headless.default.svc.cluster.local"


def restart_empty(world: ClusterWorld, addresses: dict[Host, str]) -> None:
    for host, ip in addresses.items():
        world.crash(host)
        host.ip = ip
    world.run(10)
    for host in addresses:
        world.restart(host, keep_data=False)


@pytest.mark.slow
@pytest.mark.parametrize("reused", [False, True], ids=["new-addresses", "each-other's-addresses"])
@pytest.mark.parametrize("hub", [0, 5], ids=["primary", "replica"])
@pytest.mark.parametrize("hub_asks", [True, False], ids=["meets-all", "is-met-by-all"])
def test_one_round_of_meet_heals_a_cluster_restarted_empty_at_new_addresses(
    hub_asks: bool, hub: int, reused: bool
) -> None:
    world = ClusterWorld()
    hosts = world.cluster(3, 1)
    restart_empty(world, {host: f"10.0.{int(not reused)}.{at + 2}" for at, host in enumerate(hosts)})
    world.run(200)
    for host in hosts:
        asker, met = (hosts[hub], host) if hub_asks else (host, hosts[hub])
        assert asker.ask(ev.Meet(met.ip, PORT)) == "OK"
    world.until(lambda: not any(host.view.feigns_failure for host in hosts), 3 * TIMEOUT_MS)
    world.until(lambda: all(host.view.state_ok and knows_all(host) for host in hosts), 5 * TIMEOUT_MS)
    assert all(len(host.view.nodes) == 6 and has_converged(host, hosts) for host in hosts)


@pytest.mark.slow
def test_a_meet_between_two_silent_primaries_completes_after_the_silence() -> None:
    world = ClusterWorld()
    hosts = world.cluster(3, 1)
    restart_empty(world, {host: f"10.0.1.{at}" for at, host in enumerate(hosts)})
    for asker, met in pairwise(hosts[:3]):
        asker.ask(ev.Meet(met.ip, PORT))
    world.until(lambda: hosts[0].sees(hosts[2]).connected, 10 * TIMEOUT_MS)


@pytest.mark.parametrize("newcomer_asks", [True, False])
def test_a_new_node_joins_through_a_silent_primary(newcomer_asks: bool) -> None:
    world = ClusterWorld()
    primary, replica = world.cluster(1, 1)
    world.crash(replica)
    restart_empty(world, {primary: primary.ip})
    new = world.host()
    asker, met = (new, primary) if newcomer_asks else (primary, new)
    asker.ask(ev.Meet(met.ip, PORT))
    world.until(lambda: new.id in primary.view.nodes and primary.id in new.view.nodes, 6 * TIMEOUT_MS)
    assert set(new.view.nodes) <= {new.id, primary.id, replica.id}


@pytest.mark.slow
def test_repeated_meets_do_not_prevent_the_failover_of_an_empty_primary() -> None:
    world = ClusterWorld()
    primary, *others = world.cluster(3, 1)
    primary.write(7)
    world.run(1000)
    restart_empty(world, {primary: "10.0.1.1"})
    for _ in range(20):
        for other in others:
            primary.ask(ev.Meet(other.ip, PORT))
            other.ask(ev.Meet(primary.ip, PORT))
        world.run(200)
    assert others[2].view.myself.owns_slots
    world.until(lambda: primary.keys == {7: 1})


def test_a_probe_stays_anonymous_while_nodes_conf_cannot_be_saved() -> None:
    stage = Stage(A, keys={}, connected=False)
    stage.step(ev.LinkConnected(stage.emitted(fx.Connect)[0].link))
    (probe,) = stage.sent(Ping)
    assert probe.header.sender != A
    assert SavedIdentity.of(stage.view).restrict(probe, stage.view) == probe


def test_gossip_finds_a_node_while_connecting_to_its_old_address_hangs() -> None:
    stage = Stage(A, connected=False)
    stage.wait(TIMEOUT_MS)
    assert stage.view.nodes[C].pfail
    stage.receive(B, stage.ping(B, gossip=(stage.entry(C, ip="10.0.1.3"),)), inbound=True)
    assert [connect.ip for connect in stage.emitted(fx.Connect)] == ["10.0.1.3"]


def test_a_handshake_that_is_dropped_or_expires_is_logged() -> None:
    stage = Stage(A)
    stage.receive(F, stage.ping(B, MessageType.MEET, sender=F, port=0))
    assert any("Handshake with 10.0.0.6 dropped: it announces port 0" in line for line in stage.log_lines())
    stage.receive(F, stage.ping(B, MessageType.MEET, sender=F, ip="cache-6"))
    assert [connect.ip for connect in stage.emitted(fx.Connect)] == ["cache-6"]
    stage.wait(2 * TIMEOUT_MS)
    assert sum("Handshake with cache-6:17000 timed out" in line for line in stage.log_lines()) == 1


@pytest.mark.slow
@given(st.text(min_size=1, max_size=60))
@example(LONG_NAME)
@example("n" * 45)
@example("n" * 46)
@example("${POD_IP}")
@example("10.0.0.1 10.0.1.1")
@example("caf\udce9")
def test_any_announced_address_is_sent_and_saved_or_the_log_says_why_not(announced: str) -> None:
    stage = Stage(A)
    stage.machine.settings.announce_ip = announced
    stage.step(ev.SettingsChanged())
    expected = "" if any("cluster-announce-ip" in line for line in stage.log_lines()) else announced
    stage.wait(100)
    saved = format_config(stage.machine.saved())
    assert saved.startswith(f"{A} {expected}:7000@".encode())
    assert parse_config(saved).nodes[0].ip == expected
    stage.receive(B, stage.ping(B))
    (pong,) = stage.sent(Ping)
    assert decode(encode(pong)) == pong
    assert pong.header.ip == expected
    assert cluster_nodes(stage.view).split()[2] == b"myself,master"


def test_a_node_that_stops_announcing_an_address_learns_its_own_again() -> None:
    stage = Stage(A, announce_ip="cache-1")
    stage.machine.settings.announce_ip = ""
    stage.step(ev.SettingsChanged())
    stage.receive(B, stage.ping(B), inbound=True)
    assert stage.view.myself.ip == "10.0.0.9"


@pytest.mark.parametrize("address", ["${POD_IP}", "a b"])
def test_an_unusable_address_in_gossip_does_not_invalidate_the_packet(address: str) -> None:
    stage = Stage(A)
    ping = stage.ping(B, gossip=(stage.entry(F, ip=address),), current_epoch=9)
    stage.receive(B, decode(encode(ping)))
    assert stage.view.current_epoch == 9
    assert F not in stage.view.nodes


@pytest.mark.parametrize(
    ("name", "kept"),
    [("rack 1", "rack_1"), ("Zürich", "Z_rich"), ("a,b='c", "a_b__c"), ("n" * 300, "n" * 255)],
)
def test_human_names_from_redis_are_sanitized_for_nodes_conf(name: str, kept: str) -> None:
    stage = Stage(A)
    stage.receive(B, decode(encode(replace(stage.ping(B), extensions=Extensions(human_name=name)))))
    assert f",nodename={kept},".encode() in format_config(stage.machine.saved())


def test_the_first_packet_renews_the_saved_own_address_and_only_loopback_gives_way_later() -> None:
    stage = Stage(A, connected=False)
    for local_ip, expected in [("127.0.1.1",) * 2, ("10.0.7.1",) * 2, ("10.0.8.1", "10.0.7.1")]:
        stage.step(ev.MessageReceived(-2, stage.ping(B), "10.0.0.2", local_ip))
        assert stage.view.myself.ip == expected


def test_a_node_that_a_name_finds_by_loopback_gets_the_address_of_this_machine() -> None:
    stage = Stage(A, connected=False, resolve_hostnames=True)
    stage.receive(C, stage.ping(C))
    neighbor = stage.view.nodes[B]
    neighbor.hostname = "here"
    stage.step(ev.HostnameResolved("here", ("127.0.1.1",)))
    assert neighbor.ip == stage.view.myself.ip
    stage.step(ev.MessageReceived(-2, stage.ping(B), "127.0.0.1", "127.0.1.1"))
    assert neighbor.ip == stage.view.myself.ip == "10.0.0.9"
