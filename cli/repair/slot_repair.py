"""Execute repairs so that an interruption at any point loses no key and can be resumed.

Reassigning a slot by force can lose keys: when a Redis primary learns by gossip that it has lost a slot, it
deletes its keys in that slot. If the new owner claimed the slot first, the old one could do so before its
keys were fetched. So a slot is gathered in five steps:

1. **Protect.** In one transaction, each yielding node drops its claim and marks the slot as importing from
   the new owner. A node keeps the keys of an importing slot regardless of gossip, even across a restart, and
   serves MIGRATE for them.
2. **Claim.** The owner takes the slot with a new config epoch, which beats all other claims. It also removes
   its own mark, because a migrating slot refuses keys that do not exist yet.
3. **Announce** the owner to all primaries.
4. **Gather.** MIGRATE from each yielding node until it is empty.
5. **Close** the remaining marks.

An interruption before step 2 leaves the slot without an owner and the keys in place. A later one leaves an
owner, and importing marks on the nodes that still have keys. Running `shoal fix` again repairs both.

Each step runs for all slots before the next begins. It is pipelined and runs on all nodes concurrently, so
thousands of slots need few round trips.

Source: clusterUpdateSlotsConfigWith in Redis 7.0 for lost slots, and getNodeByQuery for open slots.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace

import trio

from shoal.cli.errors import CliError, ReplyError
from shoal.cli.migration.batches import group_slots
from shoal.cli.migration.conflicts import Conflict
from shoal.cli.migration.key_mover import KeyMover, MigrateOptions, route_between
from shoal.cli.migration.progress import ProgressDisplay
from shoal.cli.migration.replica_check import require_synced_replicas
from shoal.cli.migration.sharded_databases import count_in_other_databases, refusal_for
from shoal.cli.migration.slot_mover import SlotMover
from shoal.cli.migration.slot_transactions import SlotTransactions
from shoal.cli.network.client import Command
from shoal.cli.repair.lost_nodes import claim_unused
from shoal.cli.repair.plan import Repair, find_uninformed
from shoal.cli.repair.stray_keys import discard_strays
from shoal.cli.tasks import for_each
from shoal.cli.topology.discovery import Cluster
from shoal.cli.topology.key_counts import count_keys
from shoal.cli.topology.readiness import wait_until
from shoal.cli.topology.views import LiveNode
from shoal.cluster.plans import Move
from shoal.support.error_texts import KnownError

_SLOTS_AT_ONCE = 256
_SERVING_TIMEOUT = 10.0

Steps = Callable[[str, Repair], Iterable[Command]]
"""Returns the commands, if any, that the node with this id must run for a repair."""


class Repairer:
    """Executes repairs on a loaded cluster. `failures` has the error for each slot that failed.

    Keys that had two values are added to `conflicts`.
    """

    def __init__(
        self, cluster: Cluster, options: MigrateOptions, progress: ProgressDisplay, conflicts: list[Conflict]
    ) -> None:
        self._conflicts = conflicts
        self._cluster = cluster
        self._options = replace(options, key_by_key=True)  # a broken slot has keys on both nodes
        self._awaits_replicas = not options.key_by_key
        self._progress = progress
        self._key_mover = KeyMover(options, cluster.credentials, progress, conflicts)
        self._owned = {node.id: node.entry.slot_bits for node in cluster.view.primaries}
        self._transactions = SlotTransactions()
        self.failures: dict[int, CliError] = {}
        self.slots_repaired = 0
        self.keys_moved = 0
        self.keys_discarded = 0

    async def execute(self, repairs: Sequence[Repair]) -> None:
        """Run all repairs. A failed repair does not stop the others.

        Owners are assigned first. While any slot has none, the cluster may be down and refuse MIGRATE.
        """
        self._skip_uninformed(repairs)
        self._skip_split_databases(repairs)
        await self._skip_sharded_databases(repairs)
        wanted = repairs
        repairs = self._not_failed(repairs)
        claims = [repair for repair in repairs if repair.claim]
        has_layout = self._cluster.view.nodes[0].is_self_managing
        await self._assign(await claim_unused(self._cluster, claims) if has_layout else claims)
        if claims:
            await self._wait_until_serving()
        await self._finish_moves([repair for repair in repairs if repair.move_from is not None])
        await self._assign([repair for repair in repairs if not repair.claim])
        await self._gather([repair for repair in repairs if not repair.discards])
        await self._discard([repair for repair in repairs if repair.discards])
        await self._run_step(repairs, _close)
        self.slots_repaired = len(self._not_failed(wanted))

    def _skip_uninformed(self, repairs: Sequence[Repair]) -> None:
        """Fail the repairs that involve a node that has not learned of a failover yet."""
        view = self._cluster.view
        failures: dict[tuple[str, str], CliError] = {}
        for repair in repairs:
            node = find_uninformed(view, repair)
            if node is not None:
                uninformed = view.find(node).address
                owner = view.find(repair.owner).address
                failure = CliError(
                    f"{uninformed} does not know yet that {owner} is a primary; run this again when they can "
                    "reach each other"
                )
                self.failures[repair.slot] = failures.setdefault((node, repair.owner), failure)

    def _skip_split_databases(self, repairs: Sequence[Repair]) -> None:
        """Fail the repairs of a whole database that is on several nodes. The operator must choose a copy."""
        for repair in repairs:
            if repair.rivals:
                nodes = (
                    str(self._cluster.view.find(node).address) for node in (repair.owner, *repair.rivals)
                )
                self.failures[repair.slot] = CliError(
                    f"{' and '.join(nodes)} have keys of the database whose home is slot {repair.slot}; "
                    "run shoal backup, and give the slot to one of them with CLUSTER SETSLOT NODE"
                )

    async def _skip_sharded_databases(self, repairs: Sequence[Repair]) -> None:
        """Fail the repairs that would take a slot from a Valkey node with keys of other databases in it."""
        for node in self._cluster.view.primaries:
            link = self._cluster.connection(node.id)
            slots = [repair.slot for repair in repairs if repair.owner != node.id]
            for slot in await count_in_other_databases(link, slots):
                self.failures[slot] = refusal_for(link, slot)

    def _not_failed(self, repairs: Sequence[Repair]) -> list[Repair]:
        return [repair for repair in repairs if repair.slot not in self.failures]

    async def _assign(self, repairs: Sequence[Repair]) -> None:
        """Run steps 1 to 3: protect, claim and announce."""
        await self._run_step(repairs, self._protect)
        await self._run_step(repairs, self._claim)
        for owner in dict.fromkeys(repair.owner for repair in self._not_failed(repairs) if repair.claim):
            await self._cluster.connection(owner).call("CLUSTER", "BUMPEPOCH")
        await self._run_step([repair for repair in repairs if repair.claim], _announce, ignore_errors=True)

    def _protect(self, node: str, repair: Repair) -> Iterator[Command]:
        """Step 1: a yielding node drops its claim, and keeps its keys by marking the slot as importing."""
        if node in repair.yielding:
            yield ("CLUSTER", "SETSLOT", repair.slot, "STABLE")
            if self._owned[node] >> repair.slot & 1:
                yield ("CLUSTER", "DELSLOTS", repair.slot)
            yield ("CLUSTER", "SETSLOT", repair.slot, "IMPORTING", repair.owner)

    def _claim(self, node: str, repair: Repair) -> Iterator[Command]:
        """Step 2: the new owner removes its own mark, and takes the slot."""
        if node == repair.owner and node in repair.close:
            yield ("CLUSTER", "SETSLOT", repair.slot, "STABLE")
        if node == repair.owner and repair.claim:
            yield ("CLUSTER", "SETSLOT", repair.slot, "NODE", node)

    async def _run_step(
        self, repairs: Sequence[Repair], steps: Steps, *, ignore_errors: bool = False
    ) -> None:
        """Run one step of all remaining repairs, on all primaries concurrently.

        `ignore_errors` is for changes that also spread by gossip, for example to a node that has become a
        replica.
        """
        left = self._not_failed(repairs)

        async def act(node: LiveNode) -> None:
            work = {repair.slot: list(steps(node.id, repair)) for repair in left}
            slots = [slot for slot, commands in work.items() if commands]
            for start in range(0, len(slots), _SLOTS_AT_ONCE):
                group = slots[start : start + _SLOTS_AT_ONCE]
                refused = await self._transact(node, {slot: work[slot] for slot in group})
                if not ignore_errors:
                    self.failures |= refused

        await for_each(self._cluster.view.primaries, act)

    async def _transact(self, node: LiveNode, work: Mapping[int, Sequence[Command]]) -> dict[int, CliError]:
        """Run the commands for several slots in one transaction, so that no slot is left half changed.

        Returns the errors by slot. DELSLOTS of a slot that is already unassigned is not an error.
        """
        commands = [(slot, command) for slot, wanted in work.items() for command in wanted]
        link = self._cluster.connection(node.id)
        outcome = await self._transactions.run(link, [command for _, command in commands])
        if any(KnownError.NOT_A_PRIMARY.matches(reply) for reply in outcome if isinstance(reply, ReplyError)):
            return dict.fromkeys(work, CliError(f"{node.address} has become a replica; run this again"))
        return {
            slot: ReplyError(f"{node.address}: {reply} ({' '.join(map(str, command))})")
            for (slot, command), reply in zip(commands, outcome, strict=True)
            if isinstance(reply, ReplyError) and command[1] != "DELSLOTS"
        }

    async def _wait_until_serving(self) -> None:
        """Give the primaries some time to leave CLUSTERDOWN, in which they would refuse MIGRATE."""
        nodes = self._cluster.view.primaries
        links = {node.address: self._cluster.connection(node.id) for node in nodes}
        with trio.move_on_after(_SERVING_TIMEOUT) as waiting:
            await wait_until(links, lambda state: state.get("cluster_state") == "ok")
        if waiting.cancelled_caught:
            await self._cluster.load()  # replace the interrupted connections

    async def _finish_moves(self, repairs: Sequence[Repair]) -> None:
        """Complete interrupted migrations."""
        for (source, target), slots in _by_route((each.move_from, each) for each in repairs):
            mover = SlotMover(self._cluster, self._options, self._progress, self._conflicts)
            failure = CliError(
                f"somebody else is moving slots from {source} at the same time; run this again"
            )
            try:
                await self._require_synced_replicas(target)
            except CliError as refusal:
                self.failures |= dict.fromkeys(slots, refusal)
                continue
            try:
                await mover.execute([Move(source, target, tuple(slots))])
            except CliError as stopped:
                failure = stopped
                await self._cluster.load()  # replace the interrupted connections
            self.failures |= dict.fromkeys(mover.remaining[target], failure) | mover.guard.refused
            self.keys_moved += mover.keys_moved

    async def _require_synced_replicas(self, target: str) -> None:
        if self._awaits_replicas:
            timeout = self._options.timeout_ms / 1000
            await require_synced_replicas(self._cluster.connection(target), self._progress, timeout)

    async def _discard(self, repairs: Sequence[Repair]) -> None:
        """Delete the keys outside each slot's owner, for --erase-stray-keys."""
        for repair in self._not_failed(repairs):
            try:
                self.keys_discarded += await discard_strays(self._cluster, repair)
            except CliError as failure:
                self.failures[repair.slot] = failure

    async def _gather(self, repairs: Sequence[Repair]) -> None:
        """Move stray keys to their owners, from all nodes concurrently."""

        async def fetch(work: tuple[tuple[str, str], list[int]]) -> None:
            (node, owner), slots = work
            route = await route_between(self._cluster, node, owner, self._cluster.connection(node))
            counts = dict(zip(slots, await count_keys(route.source, slots), strict=True))
            held = [slot for slot in slots if counts[slot]]
            for group in group_slots(held, [counts[slot] for slot in held]):
                try:
                    await self._require_synced_replicas(owner)
                except CliError as refusal:
                    self.failures |= dict.fromkeys(held, refusal)
                    return
                try:
                    drained = await self._key_mover.drain(route, group, target_owns=True)
                except CliError as failure:
                    self.failures |= dict.fromkeys(group, failure)
                    continue
                self.failures |= drained.refused
                self.keys_moved += drained.keys
                self._progress.moved(
                    group, drained.keys, str(route.source.address), str(route.target.address)
                )

        left = self._not_failed(repairs)
        await for_each(list(_by_route((node, each) for each in left for node in each.yielding)), fetch)


def _announce(node: str, repair: Repair) -> Iterator[Command]:
    """Step 3: every other primary learns the new owner."""
    if node != repair.owner:
        yield ("CLUSTER", "SETSLOT", repair.slot, "NODE", repair.owner)


def _close(node: str, repair: Repair) -> Iterator[Command]:
    """Step 5: the other nodes remove their marks."""
    if node != repair.owner and node in (*repair.yielding, *repair.close):
        yield ("CLUSTER", "SETSLOT", repair.slot, "STABLE")


def _by_route(ends: Iterable[tuple[str | None, Repair]]) -> Iterable[tuple[tuple[str, str], list[int]]]:
    """Group slots by (node that holds keys, owner)."""
    routes: dict[tuple[str, str], list[int]] = {}
    for source, repair in ends:
        if source is not None:
            routes.setdefault((source, repair.owner), []).append(repair.slot)
    return routes.items()
