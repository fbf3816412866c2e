"""Inject one fault into a healthy cluster, and end it."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from contextlib import redirect_stderr
from functools import partial
from math import inf
from typing import NamedTuple

import trio

from shoal.cli.console.output import Printer
from shoal.cli.errors import CliError
from shoal.cli.migration.key_mover import MigrateOptions
from shoal.cli.migration.plan_runner import move_slots
from shoal.cli.network.client import connected
from shoal.cli.topology.discovery import open_cluster
from shoal.cli.topology.views import LiveNode, Topology
from shoal.cli.torture.convergence import wait_until_layout_is_known
from shoal.cli.torture.options import OVERLAPPING_FAULTS, SYNC_FAULTS, FaultKind
from shoal.cli.torture.overlapping_faults import (
    empty_primary,
    empty_replica,
    lagging_replica,
    stale_replica,
    wait_for_members,
)
from shoal.cli.torture.plan import Fault
from shoal.cli.torture.proxies import Direction
from shoal.cli.torture.testbed import NO_LOGIN, Node, Testbed
from shoal.cluster.plans import Move

RESHARD_SLOTS = 8
_SLOW_READ_SECONDS = 0.05
"""A slow sync runs at about a megabyte per second."""
_CHANGE_MS = 2000
"""A change of the layout takes at least about this long."""
_ELECTION_TIMEOUTS = 3
"""An overlapping fault lasts at least this many node timeouts, so that the wrong node has time to win."""


class Injection(NamedTuple):
    description: str
    run: Callable[[], Awaitable[None]]
    """Returns when the fault has ended."""
    kills: Node | None = None


def owner_of(view: Topology, slot: int) -> LiveNode:
    return next(node for node in view.primaries if node.entry.slot_bits >> slot & 1)


def prepare(testbed: Testbed, view: Topology, fault: Fault) -> Injection:
    """Choose the nodes that a planned fault hits."""
    primary = owner_of(view, fault.slot)
    if fault.kind is FaultKind.RESHARD:
        return _prepare_reshard(testbed, view, primary, fault)
    if fault.kind is FaultKind.LAYOUT:
        return _prepare_layout(testbed, fault)
    shard = [testbed.by_port[each.address.port] for each in (primary, *view.replicas_of(primary.id))]
    node, *replicas = shard
    if fault.kind in OVERLAPPING_FAULTS:
        return _prepare_overlap(testbed, node, replicas, fault)
    if fault.kind in SYNC_FAULTS:
        return _prepare_sync(testbed, node, replicas, fault)
    victim = f"primary {node.name}"
    if fault.hits_replica and replicas:
        node = replicas[fault.choice % len(replicas)]
        victim = f"replica {node.name}"
    if fault.kind is FaultKind.KILL:
        return Injection(f"kill {victim}", partial(_kill, testbed, node, fault.seconds), node)
    if fault.kind in (FaultKind.WIPE, FaultKind.LAYOUT_WIPE):
        wipe = Injection(f"wipe {victim}", partial(_wipe, testbed, node, fault.seconds), node)
        return wipe if fault.kind is FaultKind.WIPE else _during(_prepare_layout(testbed, fault), wipe, fault)
    if fault.kind is FaultKind.PAUSE:
        return Injection(f"pause {victim}", partial(_pause, node, fault.seconds))
    is_within_shard = fault.is_within_shard and bool(replicas)
    peers = shard if is_within_shard else testbed.nodes
    others = "its shard" if is_within_shard else "all"
    outbound = [(node.source_ip, peer.source_ip) for peer in peers]
    inbound = [(peer.source_ip, node.source_ip) for peer in peers]
    if fault.kind is FaultKind.CUT:
        arrow = "<->"
        directions = outbound + inbound
    elif fault.is_outbound:
        arrow = "->"
        directions = outbound
    else:
        arrow = "<-"
        directions = inbound
    return Injection(f"cut {victim} {arrow} {others}", partial(_cut, testbed, directions, fault.seconds))


def _prepare_overlap(testbed: Testbed, primary: Node, replicas: list[Node], fault: Fault) -> Injection:
    """Prepare a fault that hits a primary and its replicas at once."""
    if not replicas:
        raise CliError(f"{primary.name} has lost its replicas to other shards")
    chosen = replicas.pop(fault.choice % len(replicas))
    if fault.kind is FaultKind.LAGGING_REPLICA:
        description = f"kill primary {primary.name} while {chosen.name} lags"
        inject = lagging_replica
    elif fault.kind is FaultKind.STALE_REPLICA:
        description = f"stale replica {chosen.name}, pause {primary.name}"
        inject = stale_replica
    elif fault.kind is FaultKind.EMPTY_REPLICA:
        description = f"empty replica {chosen.name}, pause {primary.name}"
        inject = empty_replica
    else:
        description = f"empty primary {primary.name}, pause its replicas"
        inject = empty_primary
    seconds = max(fault.seconds, _ELECTION_TIMEOUTS * testbed.settings.node_timeout_ms / 1000)

    async def inject_when_ready() -> None:
        await wait_for_members([primary, chosen, *replicas], seconds)
        await inject(testbed, primary, [chosen, *replicas], seconds)

    kills_replica = fault.kind in (FaultKind.STALE_REPLICA, FaultKind.EMPTY_REPLICA)
    return Injection(description, inject_when_ready, chosen if kills_replica else primary)


def _prepare_sync(testbed: Testbed, primary: Node, replicas: list[Node], fault: Fault) -> Injection:
    """Prepare a fault that restarts a replica empty, and slows or stalls its full sync."""
    if not replicas:
        raise CliError(f"{primary.name} has lost its replicas to other shards")
    replica = replicas[fault.choice % len(replicas)]
    is_slow = fault.kind is FaultKind.SLOW_SYNC

    async def inject() -> None:
        await testbed.kill(replica)
        replica.delete_data()
        testbed.network.delay_bulk(
            (primary.source_ip, replica.source_ip), _SLOW_READ_SECONDS if is_slow else inf
        )
        await testbed.start([replica])
        await trio.sleep(fault.seconds)
        testbed.network.heal()

    description = f"{'slow' if is_slow else 'stalled'} full sync from {primary.name} to {replica.name}"
    return Injection(description, inject, replica)


def _prepare_layout(testbed: Testbed, fault: Fault) -> Injection:
    """Prepare a change of `cluster-layout` to another number of shards, which the nodes carry out."""
    others = [each for each in testbed.settings.layouts if each.shards != testbed.layout.shards]
    layout = others[fault.choice % len(others)]
    node = testbed.nodes[fault.choice % len(testbed.nodes)]

    async def inject() -> None:
        async with connected(node.address, NO_LOGIN) as link:
            await link.call("CONFIG", "SET", "cluster-layout", str(layout))
        testbed.layout = layout
        await wait_until_layout_is_known(testbed)

    return Injection(f'set layout "{layout}"', inject)


def _during(change: Injection, wipe: Injection, fault: Fault) -> Injection:
    """Combine two faults, so that a node is wiped during a change of the layout."""

    async def inject() -> None:
        await change.run()
        await trio.sleep(fault.choice % _CHANGE_MS / 1000)
        await wipe.run()

    return Injection(f"{change.description}, {wipe.description}", inject, wipe.kills)


async def _kill(testbed: Testbed, node: Node, seconds: float) -> None:
    await testbed.kill(node)
    await trio.sleep(seconds)
    await testbed.start([node])


async def _wipe(testbed: Testbed, node: Node, seconds: float) -> None:
    await testbed.kill(node)
    node.wipe()
    await trio.sleep(seconds)
    await testbed.start([node])


async def _pause(node: Node, seconds: float) -> None:
    node.set_paused(True)
    await trio.sleep(seconds)
    node.set_paused(False)


async def _cut(testbed: Testbed, directions: Sequence[Direction], seconds: float) -> None:
    testbed.network.cut(directions)
    await trio.sleep(seconds)
    testbed.network.heal()


def _prepare_reshard(testbed: Testbed, view: Topology, source: LiveNode, fault: Fault) -> Injection:
    """Prepare the move of a few slots, starting at one that clients use, to another primary."""
    others = (node for node in view.primaries if node is not source and node.entry.slot_bits)
    targets = sorted(others, key=lambda node: node.entry.ranges)
    target = targets[fault.choice % len(targets)]
    slots = tuple(slot for slot in source.slots if 0 <= slot - fault.slot < RESHARD_SLOTS)
    route = " to ".join(testbed.by_port[node.address.port].name for node in (source, target))
    move = Move(source.id, target.id, slots)
    return Injection(f"move {len(slots)} slots from {route}", partial(_reshard, testbed, move))


async def _reshard(testbed: Testbed, move: Move) -> None:
    with (testbed.directory / "reshard.log").open("a") as log, redirect_stderr(log):
        try:
            async with open_cluster(testbed.nodes[0].announced, NO_LOGIN) as cluster:
                await move_slots(cluster, [move], Printer(out=log), MigrateOptions())
        except CliError as problem:
            raise CliError(f"a reshard failed: {problem}", problem.details) from problem
