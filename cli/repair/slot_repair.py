"""Carries repairs out, so that an interruption at any point leaves no key lost and a state to go on from.

How keys get lost when slots change hands by force: a primary that learns from the bus that a slot it owned is
somebody else's now deletes its keys of that slot, for they can never be reached again. Were the new
owner told first, the old one could hear of it before its keys were fetched.

The rule, for each slot that is gathered:

1. **Shelter.** Each node that is to hand over keys gives its claim up and marks the slot as importing from
   the future owner, in one transaction. A node leaves the keys of a slot it imports alone, whatever the bus
   says, and even after a restart; and MIGRATE of them is answered rather than redirected.
2. **Claim.** The owner takes the slot with a new config epoch, so that its claim beats any other. Its own
   mark goes as well: while it marks a slot as migrating it refuses every key of it that it has not.
3. **Tell** all primaries.
4. **Gather.** MIGRATE from each sheltering node until it is empty.
5. **Close** what is still marked.

After an interruption before 2 the slot has no owner and its keys are where they were; after it, it
has one, and importing marks show where keys are left. Both are problems this very plan repairs.

A step is taken for all slots before the next one begins, on all nodes side by side, many commands at a time:
thousands of slots need as many round trips as one.

Source: clusterUpdateSlotsConfigWith of Redis 7.0 for what a node does with slots it loses; getNodeByQuery for
what it does with keys of slots that are on their way.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

import trio

from shoal.cli.client import Command
from shoal.cli.cluster_setup import wait_until
from shoal.cli.discovery import Cluster
from shoal.cli.errors import CliError, ReplyError
from shoal.cli.key_counts import count_keys
from shoal.cli.migration.batches import group_slots
from shoal.cli.migration.key_mover import Drainer, MigrateOptions, route_between
from shoal.cli.migration.progress import Progress
from shoal.cli.migration.slot_mover import SlotMover
from shoal.cli.repair.plan import Repair, find_uninformed
from shoal.cli.slot_plans import Move
from shoal.cli.tasks import for_each
from shoal.cli.topology import Node

_SLOTS_AT_ONCE = 256
_SERVING_TIMEOUT = 10.0

Steps = Callable[[str, Repair], Iterable[Command]]
"""What a node, given by its id, is to do for a repair; nothing, if it has no part in it."""


class Repairer:
    """Carries out repairs on a loaded cluster. What could not be done is noted in `failures`, by slot."""

    def __init__(self, cluster: Cluster, options: MigrateOptions, progress: Progress) -> None:
        self._cluster = cluster
        self._options = options
        self._progress = progress
        self._drainer = Drainer(options, cluster.credentials, progress)
        self._owned = {node.id: set(node.slots) for node in cluster.view.primaries}
        self.failures: dict[int, CliError] = {}
        self.slots_repaired = 0
        self.keys_moved = 0

    async def carry_out(self, repairs: Sequence[Repair]) -> None:
        """All repairs. One that fails does not keep others from being made.

        Owners first: while a slot has none, nodes may refuse to move any key, since the cluster is down.
        """
        self._leave_out_uninformed(repairs)
        wanted, repairs = repairs, self._unfailed(repairs)
        claims = [repair for repair in repairs if repair.claim]
        await self._assign(claims)
        if claims:
            await self._wait_until_serving()
        await self._finish_moves([repair for repair in repairs if repair.move_from is not None])
        await self._assign([repair for repair in repairs if not repair.claim])
        await self._gather(repairs)
        await self._everywhere(repairs, _close)
        self.slots_repaired = len(self._unfailed(wanted))

    def _leave_out_uninformed(self, repairs: Sequence[Repair]) -> None:
        """Nodes that do not know of a failover yet are left to hear of it."""
        view, failures = self._cluster.view, dict[tuple[str, str], CliError]()
        for repair in repairs:
            node = find_uninformed(view, repair)
            if node is not None:
                uninformed, owner = view.find(node).address, view.find(repair.owner).address
                failure = CliError(
                    f"{uninformed} does not know yet that {owner} is a primary; run this again when they can "
                    "reach each other"
                )
                self.failures[repair.slot] = failures.setdefault((node, repair.owner), failure)

    def _unfailed(self, repairs: Sequence[Repair]) -> list[Repair]:
        return [repair for repair in repairs if repair.slot not in self.failures]

    async def _assign(self, repairs: Sequence[Repair]) -> None:
        """Shelter, claim and tell."""
        await self._everywhere(repairs, self._shelter)
        await self._everywhere(repairs, self._claim)
        for owner in dict.fromkeys(repair.owner for repair in self._unfailed(repairs) if repair.claim):
            await self._cluster.connection(owner).call("CLUSTER", "BUMPEPOCH")
        await self._everywhere([repair for repair in repairs if repair.claim], _tell, or_the_bus=True)

    def _shelter(self, node: str, repair: Repair) -> Iterator[Command]:
        if node in repair.yielding:
            yield ("CLUSTER", "SETSLOT", repair.slot, "STABLE")
            if repair.slot in self._owned[node]:
                yield ("CLUSTER", "DELSLOTS", repair.slot)
            yield ("CLUSTER", "SETSLOT", repair.slot, "IMPORTING", repair.owner)

    def _claim(self, node: str, repair: Repair) -> Iterator[Command]:
        if node == repair.owner and node in repair.close:
            yield ("CLUSTER", "SETSLOT", repair.slot, "STABLE")
        if node == repair.owner and repair.claim:
            yield ("CLUSTER", "SETSLOT", repair.slot, "NODE", node)

    async def _everywhere(self, repairs: Sequence[Repair], steps: Steps, *, or_the_bus: bool = False) -> None:
        """One step for all repairs that have not failed, on all primaries side by side.

        With `or_the_bus`, who refuses learns the same from the cluster bus, such as a node that has become a
        replica.
        """
        left = self._unfailed(repairs)

        async def act(node: Node) -> None:
            work = {repair.slot: list(steps(node.id, repair)) for repair in left}
            slots = [slot for slot, commands in work.items() if commands]
            for start in range(0, len(slots), _SLOTS_AT_ONCE):
                group = slots[start : start + _SLOTS_AT_ONCE]
                refused = await self._transact(node, {slot: work[slot] for slot in group})
                if not or_the_bus:
                    self.failures |= refused

        await for_each(self._cluster.view.primaries, act)

    async def _transact(self, node: Node, work: Mapping[int, Sequence[Command]]) -> dict[int, CliError]:
        """The commands for some slots in one transaction, so that no slot is left half way.

        Returns what was refused. That a slot is unassigned already is no refusal.
        """
        commands = [(slot, command) for slot, wanted in work.items() for command in wanted]
        link = self._cluster.connection(node.id)
        replies = await link.call_many([("MULTI",), *(command for _, command in commands), ("EXEC",)])
        outcome = replies[-1]
        if not isinstance(outcome, list) or len(outcome) != len(commands):
            raise ReplyError(f"{node.address} refused a transaction: {outcome!r:.200}")
        if any("only with masters" in str(reply) for reply in outcome if isinstance(reply, ReplyError)):
            return dict.fromkeys(work, CliError(f"{node.address} has become a replica; run this again"))
        return {
            slot: ReplyError(f"{node.address}: {reply} ({' '.join(map(str, command))})")
            for (slot, command), reply in zip(commands, outcome, strict=True)
            if isinstance(reply, ReplyError) and command[1] != "DELSLOTS"
        }

    async def _wait_until_serving(self) -> None:
        nodes = self._cluster.view.primaries
        links = {node.address: self._cluster.connection(node.id) for node in nodes}
        with trio.move_on_after(_SERVING_TIMEOUT):
            await wait_until(links, lambda state: state.get("cluster_state") == "ok")

    async def _finish_moves(self, repairs: Sequence[Repair]) -> None:
        """Carry on what a reshard began."""
        for (source, target), slots in _by_route((each.move_from, each) for each in repairs):
            mover = SlotMover(self._cluster, self._options, self._progress)
            failure = CliError(
                f"somebody else is moving slots from {source} at the same time; run this again"
            )
            try:
                await mover.carry_out([Move(source, target, tuple(slots))])
            except CliError as stopped:
                failure = stopped
                await self._cluster.load()  # for new connections in place of those that were cut off
            self.failures |= dict.fromkeys(mover.remaining[target], failure) | mover.guard.refused
            self.keys_moved += mover.keys_moved

    async def _gather(self, repairs: Sequence[Repair]) -> None:
        """Fetch what keys other nodes have, from all of them at once."""

        async def fetch(work: tuple[tuple[str, str], list[int]]) -> None:
            (node, owner), slots = work
            route = route_between(self._cluster, node, owner, self._cluster.connection(node))
            counts = dict(zip(slots, await count_keys(route.source, slots), strict=True))
            held = [slot for slot in slots if counts[slot]]
            for group in group_slots(held, [counts[slot] for slot in held]):
                try:
                    drained = await self._drainer.drain(route, group)
                except CliError as failure:
                    self.failures |= dict.fromkeys(group, failure)
                    continue
                self.failures |= drained.refused
                self.keys_moved += drained.keys
                self._progress.moved(
                    group, drained.keys, str(route.source.address), str(route.target.address)
                )

        left = self._unfailed(repairs)
        await for_each(list(_by_route((node, each) for each in left for node in each.yielding)), fetch)


def _tell(node: str, repair: Repair) -> Iterator[Command]:
    if node != repair.owner:
        yield ("CLUSTER", "SETSLOT", repair.slot, "NODE", repair.owner)


def _close(node: str, repair: Repair) -> Iterator[Command]:
    if node != repair.owner and node in (*repair.yielding, *repair.close):
        yield ("CLUSTER", "SETSLOT", repair.slot, "STABLE")


def _by_route(ends: Iterable[tuple[str | None, Repair]]) -> Iterable[tuple[tuple[str, str], list[int]]]:
    """Slots by who has keys of them and who is to have them."""
    routes: dict[tuple[str, str], list[int]] = {}
    for source, repair in ends:
        if source is not None:
            routes.setdefault((source, repair.owner), []).append(repair.slot)
    return routes.items()
