"""Nodes that find each other by name after all their addresses have changed."""

from __future__ import annotations

from dataclasses import replace

import pytest

from shoal.cluster import events as ev
from shoal.cluster.bus.messages import Extensions, MessageFlag
from shoal.cluster.membership import hostnames
from shoal.cluster.nodes_conf.config_file import format_config, parse_config
from tests.cluster.stage import TIMEOUT_MS, A, B, C, Stage
from tests.cluster.world import ClusterWorld, Host, has_converged, knows_all


def named_cluster(world: ClusterWorld) -> list[Host]:
    hosts = world.cluster(3, 1, resolve_hostnames=True)
    for number, host in enumerate(hosts):
        host.settings.announce_hostname = f"pod-{number}"
        world.step(host, ev.SettingsChanged())
    world.run(200)
    return hosts


def records(hosts: list[Host]) -> dict[str, str]:
    return {host.settings.announce_hostname: host.ip for host in hosts}


def run_with_names(world: ClusterWorld, names: dict[str, str], duration_ms: int) -> None:
    for _ in range(duration_ms // 500):
        for host in world.hosts:
            for name in sorted(hostnames.to_resolve(host.view, world.now_ms)):
                world.step(host, ev.HostnameResolved(name, (names[name],)))
        world.run(500)


def restart_all(world: ClusterWorld, hosts: list[Host], addresses: list[str]) -> None:
    for host in hosts:
        world.crash(host)
    world.run(10)
    for host, ip in zip(hosts, addresses, strict=True):
        host.ip, host.disk = ip, parse_config(format_config(host.disk))
    for host in hosts:
        world.restart(host)


def assert_whole(hosts: list[Host]) -> None:
    for host in hosts:
        assert {node.hostname: node.ip for node in host.view.nodes.values()} == records(hosts)
        assert host.view.state_ok and knows_all(host) and has_converged(host, hosts)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("pool", [6, 9, 200], ids=["swapped", "overlapping", "new"])
def test_a_cluster_heals_once_the_names_are_up_to_date(pool: int, seed: int) -> None:
    world = ClusterWorld(seed)
    hosts = named_cluster(world)
    for host in hosts[:seed]:  # the other primaries restart empty and silent
        host.write(next(iter(host.view.myself.slots())))
    stale = records(hosts)
    for _ in range(2):
        restart_all(world, hosts, [f"10.0.0.{n + 1}" for n in world.rng.sample(range(pool), 6)])
        run_with_names(world, stale, 500 + 1000 * seed)
    run_with_names(world, records(hosts), 4 * TIMEOUT_MS)
    assert_whole(hosts)


def test_nodes_of_another_cluster_at_the_old_addresses_do_not_join() -> None:
    world = ClusterWorld()
    hosts = named_cluster(world)
    stale, strangers = records(hosts), [world.host() for _ in hosts]
    for stranger, ip in zip(strangers, stale.values(), strict=True):
        stranger.ip = ip
    for subnet in (1, 2):
        restart_all(world, hosts, [f"10.0.{subnet}.{n}" for n in range(6)])
        run_with_names(world, stale, 2 * TIMEOUT_MS)
    run_with_names(world, records(hosts), 4 * TIMEOUT_MS)
    assert_whole(hosts)
    assert all(len(stranger.view.nodes) == 1 for stranger in strangers)


def test_a_stale_answer_does_not_replace_an_address_that_works() -> None:
    world = ClusterWorld()
    first, second, *_ = named_cluster(world)
    assert not hostnames.to_resolve(first.view, world.now_ms)
    world.step(first, ev.HostnameResolved("pod-1", ("10.0.9.9",)))
    assert first.sees(second).ip == second.ip


def test_a_hostname_survives_the_first_ping_of_a_restarted_node_but_can_be_removed() -> None:
    stage = Stage(A)
    for extensions, flags, expected in [
        (Extensions(hostname="pod-1", shard_id=B), MessageFlag.EXT_DATA, "pod-1"),
        (Extensions(), MessageFlag.EXT_DATA, "pod-1"),
        (Extensions(shard_id=B), MessageFlag.EXT_DATA, ""),
        (Extensions(hostname="redis-7"), MessageFlag.EXT_DATA, "redis-7"),
        (Extensions(), MessageFlag.NONE, ""),
    ]:
        stage.receive(B, replace(stage.ping(B, message_flags=flags), extensions=extensions))
        assert stage.view.nodes[B].hostname == expected


def test_gossip_does_not_spread_an_address_at_which_its_sender_gets_no_answer() -> None:
    stage = Stage(A)
    stage.fails(C, by=B)
    stage.receive(B, stage.ping(B, gossip=(stage.entry(C, ip="10.0.1.3")._replace(ping_sent=1),)))
    assert stage.view.nodes[C].ip == "10.0.0.3"
