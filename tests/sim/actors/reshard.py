"""Both kinds of reshard, and the repair of an interrupted one with the real `shoal fix`."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING

from shoal.cli.errors import CliError
from shoal.cluster.slot_sets import ALL_SLOTS
from tests.sim.actors.scripts import Script, StepFailed
from tests.sim.checkers.datasets import database_of
from tests.sim.nodes.node import Node
from tests.sim.nodes.tool import run_tool

if TYPE_CHECKING:
    from tests.sim.harness.world import World

KEYS_PER_BATCH = 6


def move_by_key(
    world: World,
    source: Node,
    target: Node,
    slots: Sequence[int],
    pause: Callable[[Node, Node], int],
    batch_size: int = KEYS_PER_BATCH,
) -> Script:
    """Move slots one by one, as `redis-cli --cluster reshard` does."""
    timeout_ms, password = world.options.node_timeout_ms, world.network.password
    login = ("AUTH", password) if password else ()
    for slot in slots:
        yield target, ("CLUSTER", "SETSLOT", slot, "IMPORTING", source.id)
        yield source, ("CLUSTER", "SETSLOT", slot, "MIGRATING", target.id)
        world.counts["reshards begun key by key"] += slot == slots[0]
        while keys := (yield source, ("CLUSTER", "GETKEYSINSLOT", slot, 1000)):
            batch = sorted(keys)[:batch_size]
            world.clients.send_scripts(source, batch)
            yield source, ("MIGRATE", *target.address, "", 0, timeout_ms, *login, "KEYS", *batch)
            yield pause(source, target)
        yield target, ("CLUSTER", "SETSLOT", slot, "NODE", target.id)
        for node in dict.fromkeys([source, *world.operator.primaries()]):
            with suppress(StepFailed):
                if node is not target:
                    yield node, ("CLUSTER", "SETSLOT", slot, "NODE", target.id)


def move_atomically(world: World, source: Node, target: Node, slots: Sequence[int]) -> Script:
    ranges = [end for slot in sorted(slots) for end in (slot, slot)]
    if world.rng.random() < 0.5:
        yield target, ("CLUSTER", "MIGRATION", "IMPORT", *ranges)
    else:
        yield source, ("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", *ranges, "NODE", target.id)
    world.counts["reshards begun atomically"] += 1
    yield 4 * world.network.max_delay_ms


def needs_fix(primaries: Sequence[Node]) -> bool:
    owned = 0
    for node in primaries:
        owned |= node.view.myself.slot_bits
    return owned != ALL_SLOTS or any(node.view.migrating or node.view.importing for node in primaries)


def fix(world: World) -> None:
    """The cluster keeps running meanwhile, with its clients and faults."""
    world.counts["runs of shoal fix"] += 1
    world.note("shoal fix starts")
    try:
        status, report = run_tool(
            world, "fix", "--yes", "--force", "--timeout", world.options.node_timeout_ms
        )
        world.note(f"shoal fix exits with {status}: {report['repairs']} {report['errors']}")
    except CliError as error:
        world.note(f"shoal fix fails: {error}")


def mark_stray_keys(world: World, primaries: Sequence[Node]) -> None:
    """Show `shoal fix` the slots of stray keys. `--search-multiple-owners` would be too slow."""
    for node in primaries:
        for slot in list(database_of(node).occupied_slots()):
            owner = node.view.slot_owner[slot]
            if owner is not None and not owner.is_myself and slot not in node.view.importing:
                world.note(f"operator to {node}: slot {slot} has stray keys")
                world.ask_all(node, [("CLUSTER", "SETSLOT", slot, "IMPORTING", owner.id)])
