"""Builds clusters of one or two shards, in which all nodes vote."""

from __future__ import annotations

from shoal.cluster import events as ev
from tests.cluster.world import PORT, ClusterWorld, Host


def have_voters(hosts: list[Host], voters: list[Host]) -> bool:
    return all(host.view.voters.groups == (frozenset(each.id for each in voters),) for host in hosts)


def small_cluster(world: ClusterWorld, shards: int = 1, replicas: int = 2) -> list[Host]:
    hosts = world.cluster(shards, replicas, replicas_vote=True)
    if len(hosts) >= 3:
        world.until(lambda: have_voters(hosts, hosts))
    for primary in hosts[:shards]:
        primary.write(next(primary.view.myself.slots()))
    world.run(600)
    return hosts


def join(world: ClusterWorld, member: Host, **settings: object) -> Host:
    host = world.host(**settings)
    host.ask(ev.Meet(member.ip, PORT))
    world.until(lambda: member.id in host.view.nodes and host.id in member.view.nodes)
    return host


def serves(host: Host) -> bool:
    return host.alive and host.view.myself.owns_slots and host.view.state_ok
