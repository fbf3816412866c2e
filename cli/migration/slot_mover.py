"""Move slots and their keys between nodes while clients keep working."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import nullcontext
from functools import partial
from typing import TypeVar

import trio

from shoal.cli.console.output import text_of
from shoal.cli.console.terminal import print_stderr
from shoal.cli.console.wording import count, size
from shoal.cli.errors import CliError, ReplyError, UnavailableError
from shoal.cli.migration.atomic_mover import Amount, AtomicMover, RefusedError, common_dialect
from shoal.cli.migration.batches import group_slots, split_by_size
from shoal.cli.migration.conflicts import Conflict
from shoal.cli.migration.interruption import read_aftermath
from shoal.cli.migration.key_mover import KeyMover, MigrateOptions, Route, route_between
from shoal.cli.migration.other_tools import SlotGuard
from shoal.cli.migration.progress import ProgressDisplay
from shoal.cli.migration.replica_check import KEY_BY_KEY_ADVICE, require_synced_replicas
from shoal.cli.migration.sharded_databases import count_in_other_databases, refusal_for
from shoal.cli.migration.throttle import GROUP_SECONDS
from shoal.cli.network.client import Client, Command, connected
from shoal.cli.network.replies import Reply
from shoal.cli.tasks import for_each, until, wind_down_on_interrupt
from shoal.cli.topology.databases import databases_in_slots, name_databases
from shoal.cli.topology.discovery import Cluster, expect_ok, expect_text, read_info
from shoal.cli.topology.health import find_open_slots, format_ranges
from shoal.cli.topology.info_fields import needed_replicas, parse_info
from shoal.cli.topology.key_counts import bytes_to_move, count_keys, keys_to_move, read_slot_statistic
from shoal.cli.topology.migrations import Dialect
from shoal.cli.topology.views import parse_cluster_nodes
from shoal.cluster.plans import Move
from shoal.cluster.slot_sets import bits_of
from shoal.cluster.slots import SLOT_COUNT, slot_ranges
from shoal.support.error_codes import ErrorCode
from shoal.support.error_texts import KnownError

Result = TypeVar("Result")

_CONCURRENT_SOURCES = 4
_LANES = 2
_WIND_DOWN_SECONDS = 10
_RETRY_SECONDS = 0.5
_KEYS_PER_MIGRATION = 500_000
"""Limits the memory for two copies of the keys, and the work that an interruption undoes."""
_LIMITED_MIGRATION_SECONDS = 30
"""How long a migration may take under a rate limit. Its source collects the writes of that time."""


class SlotMover:
    """Executes moves on a loaded cluster. `remaining` always has the slots that are left, by target.

    Slots move atomically (see atomic_mover.py). They move key by key if they are open already, if a server
    lacks the protocol or the permission, or if the operator asks for it. A slot is then always either owned
    by one node or open between two, so an interrupted move can simply be repeated:

    1. IMPORTING on the target. It must accept clients before the source redirects them with ASK.
    2. MIGRATING on the source. It now creates no new keys in the slot, so the key count only falls.
    3. MIGRATE until the source has no keys left. Each key moves atomically.
    4. NODE on the target, which takes a greater config epoch. If the source went first, a crash in between
       would leave the slot without an owner.
    5. NODE on the source, then on the other primaries, which is faster than waiting for gossip.

    A slot stays open if one of its keys has different values on the two nodes, unless there is a list for
    `conflicts`. A slot that another tool takes is skipped (see other_tools.py).

    A database above 0 moves with one slot, its home slot. That slot is never opened, because MIGRATE would
    leave the database behind.

    Source: Redis Cluster specification, "Live resharding"; CLUSTER SETSLOT documentation.
    """

    def __init__(
        self,
        cluster: Cluster,
        options: MigrateOptions,
        progress: ProgressDisplay,
        conflicts: list[Conflict] | None = None,
    ) -> None:
        self._cluster = cluster
        self._options = options
        self._timeout = options.timeout_ms / 1000
        self._progress = progress
        self._redis_import = trio.Lock()
        """Redis imports from one source at a time, and refuses the others."""
        self._key_mover = KeyMover(options, cluster.credentials, progress, conflicts)
        self._throttle = self._key_mover.throttle
        self._sizes: dict[int, int] = {}
        """The estimated memory of each slot."""
        self.guard = SlotGuard(cluster.view)
        self.remaining: dict[str, set[int]] = {}
        self._open_slots: set[int] = set()
        """The slots that are being moved key by key right now."""
        self._is_interrupted = False
        self.keys_moved = 0
        self.slots_moved = 0
        self.bytes_moved = 0
        self.slots_moved_atomically = 0

    async def execute(self, moves: Sequence[Move]) -> None:
        """Run the moves. After Ctrl-C, finish the slots that are open, or say which stay open."""
        wind_down = partial(self.wind_down, " Ctrl-C again stops at once.")
        try:
            await wind_down_on_interrupt(lambda: self._execute_all(moves), wind_down)
        finally:
            if self._is_interrupted and self._open_slots:
                await self._report_open_slots()

    async def wind_down(self, hint: str = "") -> None:
        """Start no further slot, and give the open ones some time to finish, at full speed."""
        self._is_interrupted = True
        self._throttle.lift()
        if self._open_slots:
            amount = count(len(self._open_slots), "open slot")
            self._progress.warn(f"Finishing {amount} before the move stops.{hint}")
            with trio.move_on_after(_WIND_DOWN_SECONDS):
                await until(lambda: not self._open_slots)

    async def _report_open_slots(self) -> None:
        slots = self._open_slots
        if aftermath := await read_aftermath(self._cluster, bits_of(slots)):
            slots = slots.intersection(each.slot for each in find_open_slots(aftermath.view))
        if slots:
            print_stderr(
                f"Slots {format_ranges(tuple(slot_ranges(sorted(slots))))} {'' if aftermath else 'may '}stay "
                "open. No key is lost, but commands with several keys or for all shards may fail until you "
                f"resume the move, or run: shoal fix {self._cluster.seed}"
            )

    async def _execute_all(self, moves: Sequence[Move]) -> None:
        """Run the moves one target at a time, with that target's sources running concurrently.

        Taking slots raises the target's config epoch without a vote. Two concurrent targets could pick the
        same epoch and would have to resolve the collision. Under a rate limit, one source runs at a time.
        """
        for move in moves:
            self.remaining.setdefault(move.target, set()).update(move.slots)
        # This comes second, because a failover during the check must find the moves in `remaining`.
        for move in moves:
            await self._refuse_sharded_databases(self._cluster.connection(move.source), move.slots)
        counts = await for_each(moves, self._estimate_keys)
        for move, keys in zip(moves, counts, strict=True):
            self._sizes.update(zip(move.slots, await self._estimate_memory(move, keys), strict=True))
        self._progress.begin(len(self._sizes), sum(map(sum, counts)), sum(self._sizes.values()))
        self._throttle.start()
        for target in dict.fromkeys(move.target for move in moves):
            work = [(move, keys) for move, keys in zip(moves, counts, strict=True) if move.target == target]
            await for_each(work, self._execute_move, at_most=1 if self._options.rate else _CONCURRENT_SOURCES)

    async def _refuse_sharded_databases(self, source: Client, slots: Sequence[int]) -> None:
        """Raise CliError if the slots have keys in Valkey's databases above 0.

        Clients can create such keys at any time, so each group of slots is checked again.
        """
        if unmovable := await count_in_other_databases(source, slots):
            raise refusal_for(source, min(unmovable))

    async def _estimate_keys(self, move: Move) -> list[int]:
        """Count each slot's keys, for the display and for batching. An atomic move works without that."""
        try:
            return await keys_to_move(self._cluster, move.source, move.slots)
        except ReplyError:
            return [0] * len(move.slots)

    async def _estimate_memory(self, move: Move, counts: Sequence[int]) -> list[int]:
        """Estimate each slot's bytes. Only a rate limit is worth the sampling that some servers need."""
        if self._options.rate:
            try:
                return await bytes_to_move(self._cluster, move.source, move.slots)
            except ReplyError as refusal:
                raise CliError(f"--rate needs the sizes of the slots. {refusal}") from None
        if not any(counts):
            return list(counts)
        source = self._cluster.connection(move.source)
        if (reported := await read_slot_statistic(source, move.slots, b"memory-bytes")) is not None:
            return reported
        used = (await read_info(source, "memory")).get("used_memory_dataset", "")
        all_keys = max(self._cluster.view.find(move.source).keys, sum(counts))
        return [keys * int(used[:20]) // all_keys if used.isdecimal() else 0 for keys in counts]

    async def _execute_move(self, work: tuple[Move, list[int]]) -> None:
        """Finish the open slots, move the others atomically where possible, and the rest key by key.

        The open slots go first, because Valkey starts no atomic migration while it has any.
        """
        if self._is_interrupted:
            return
        move, key_counts = work
        counts = dict(zip(move.slots, key_counts, strict=True))
        opened = {each.slot for each in find_open_slots(self._cluster.view)}
        if self._options.key_by_key:
            atomic = set(self._pending_home_slots(move).values())
            unfinished = []
        else:
            atomic = counts.keys() - opened
            unfinished = [slot for slot in move.slots if slot in opened]
        await self._move_key_by_key(move, unfinished, counts)
        if atomic and not self._is_interrupted:
            await self._try_atomically(move, {slot: counts[slot] for slot in atomic})
        if self._is_interrupted:
            return
        self._refuse_if_databases_remain(
            move, "the nodes of both shards must have the same kind of atomic migration"
        )
        rest = set(self._remaining_slots(move)).difference(unfinished)
        await self._move_key_by_key(move, [slot for slot in move.slots if slot in rest], counts)

    async def _try_atomically(self, move: Move, counts: Mapping[int, int]) -> None:
        """Move slots atomically. Leave them only if a server lacks the protocol or the permission.

        Any other refusal protects the keys, for example from a target whose replica is out of sync. Moving
        them key by key would take that very risk.
        """
        try:
            await self._move_atomically(move, counts)
        except RefusedError as refusal:
            self._refuse_if_databases_remain(move, str(refusal))
            if refusal.code not in (ErrorCode.UNSUPPORTED, ErrorCode.DENIED):
                raise CliError(f"{str(refusal).rstrip('.')}. {KEY_BY_KEY_ADVICE}") from None
            self._progress.warn(f"Moving slots key by key instead of atomically. {refusal}")

    def _remaining_slots(self, move: Move) -> list[int]:
        left = self.remaining[move.target] - self.guard.taken
        return [slot for slot in move.slots if slot in left]

    def _pending_home_slots(self, move: Move) -> dict[int, int]:
        """Return the home slots of whole databases that have yet to move and are not open.

        A slot that someone else has opened must be finished.
        """
        view = self._cluster.view
        if not view.find(move.source).has_whole_databases:
            return {}
        return databases_in_slots(
            view, set(self._remaining_slots(move)) - {each.slot for each in find_open_slots(view)}
        )

    def _refuse_if_databases_remain(self, move: Move, reason: str) -> None:
        """Raise CliError instead of moving a database's home slot key by key."""
        if homes := self._pending_home_slots(move):
            slots = ", ".join(map(str, sorted(homes.values())))
            raise CliError(
                f"{name_databases(homes)} can move only atomically, which failed: {reason}",
                [f"Remove that cause, or leave the home slots where they are: {slots}"],
            )

    async def _move_atomically(self, move: Move, counts: Mapping[int, int]) -> None:
        """Move slots that are not open, if both shards have the same kind of atomic migration."""
        cluster = self._cluster
        route = await route_between(cluster, move.source, move.target, cluster.connection(move.source))
        dialect = await self._when_ready(route, partial(common_dialect, cluster, route))
        if dialect is None:
            return
        mover = AtomicMover(route, dialect, cluster.credentials, self._progress, self._timeout)
        slots = sorted(counts)
        rate = self._options.rate
        source_rate = rate if rate and await mover.can_limit_rate() else 0
        groups = group_slots(slots, [counts[slot] for slot in slots], SLOT_COUNT, _KEYS_PER_MIGRATION)
        seconds = _LIMITED_MIGRATION_SECONDS if source_rate else GROUP_SECONDS
        for group in split_by_size(groups, self._sizes, rate * seconds):
            if rate and not source_rate:
                await self._wait_for_turn(route, group)
            if self._is_interrupted:
                return
            async with self._redis_import if dialect is Dialect.REDIS else nullcontext():
                migrate = partial(self._migrate_group, mover, route, group, counts, source_rate)
                await self._when_ready(route, migrate)

    async def _wait_for_turn(self, route: Route, group: Sequence[int]) -> None:
        """Before a migration that its source cannot slow down, wait for as long as it should take."""
        memory = sum(self._sizes[slot] for slot in group)
        if memory > 2 * GROUP_SECONDS * self._options.rate:
            self._progress.warn(
                f"{route.source.address} sends slot {group[0]} ({size(memory)}) at full speed, so the limit "
                "holds only on average. --key-by-key would spread it."
            )
        self._throttle.spend(memory)
        await self._throttle.wait()

    async def _migrate_group(
        self, mover: AtomicMover, route: Route, group: Sequence[int], counts: Mapping[int, int], rate: int
    ) -> None:
        """Run one atomic migration, of those slots that no other tool has taken."""
        slots = await self.guard.filter_ours(route, group, opened=False)
        if not slots:
            return
        await self._refuse_sharded_databases(route.source, slots)
        expected = Amount(sum(counts[slot] for slot in slots), sum(self._sizes[slot] for slot in slots))
        try:
            migration = await mover.move(slots, expected, rate)
        except RefusedError as refusal:
            if refusal.code in (ErrorCode.UNSUPPORTED, ErrorCode.DENIED):
                await mover.wait_until_idle(sorted(counts))  # SETSLOT is refused until the cleanup ends
            raise
        self.keys_moved += migration.copied_keys
        self.bytes_moved += migration.copied_bytes
        self.slots_moved_atomically += len(slots)
        self._record_moved(route, slots, migration.copied_keys)
        await mover.wait_until_idle(slots)

    async def _when_ready(self, route: Route, attempt: Callable[[], Awaitable[Result]]) -> Result:
        """Repeat an attempt while the nodes are not ready for it, until the timeout."""
        deadline = trio.current_time() + self._timeout
        has_warned = False
        while True:
            try:
                return await attempt()
            except RefusedError as refusal:
                if refusal.code is not ErrorCode.NOT_READY or trio.current_time() >= deadline:
                    raise
                await _check_is_primary(route.target)
                if not has_warned:
                    reason = str(refusal).rstrip(".")
                    self._progress.warn(f"{reason}. Trying again for up to {self._timeout:g} s.")
                    has_warned = True
            await trio.sleep(_RETRY_SECONDS)

    async def _move_key_by_key(self, move: Move, slots: Sequence[int], counts: Mapping[int, int]) -> None:
        """Move groups of slots with MIGRATE.

        Two connections share the groups, so that the source works while we process a reply.
        """
        if not slots:
            return
        rate = self._options.rate
        groups = split_by_size(
            group_slots(slots, [counts[slot] for slot in slots]), self._sizes, rate * GROUP_SECONDS
        )

        async def lane(_: int) -> None:
            address = self._cluster.connection(move.source).address
            async with connected(address, self._cluster.credentials) as source:
                route = await route_between(self._cluster, move.source, move.target, source)
                for group in groups:
                    await self._throttle.wait()
                    if not self._options.key_by_key:
                        await require_synced_replicas(route.target, self._progress, self._timeout)
                    if self._is_interrupted:
                        return
                    self._open_slots.update(group)
                    await self._move_group(route, group)
                    self._open_slots.difference_update(set(group) - self.guard.refused.keys())

        await for_each(range(1 if rate else _LANES), lane)

    async def _move_group(self, route: Route, slots: Sequence[int]) -> None:
        """Open a group of slots, move their keys and assign them, skipping any that another tool takes."""
        ours = await self.guard.filter_ours(route, slots, opened=False)
        await self._mark_target(route, ours)
        opened = await self._mark_source(route, ours)
        await self._abandon(route, set(ours).difference(opened))
        await self._refuse_sharded_databases(route.source, opened)  # the source now creates no keys in them
        drained = await self._key_mover.drain(route, opened, sizes=self._sizes)
        self.keys_moved += drained.keys
        ours = await self.guard.filter_ours(route, opened, opened=True)
        self.guard.refused |= {slot: why for slot, why in drained.refused.items() if slot in ours}
        done = await self._assign(route, [slot for slot in ours if slot not in drained.refused])
        await self._abandon(route, self.guard.taken.intersection(opened))
        if done:
            self._record_moved(route, done, drained.keys)

    def _record_moved(self, route: Route, slots: Sequence[int], keys: int) -> None:
        self.remaining[route.target_id].difference_update(slots)
        self.slots_moved += len(slots)
        self._progress.moved(slots, keys, str(route.source.address), str(route.target.address))

    async def _mark_target(self, route: Route, slots: Sequence[int]) -> None:
        """Mark the slots as importing. Repeating a mark is harmless.

        If the source has closed a slot, clients may have created the moved keys there again. STABLE makes a
        Shoal target forget the earlier import, so that it does not take those keys for repeated deliveries.
        """
        view = self._cluster.view
        closed = {slot for slot, _ in view.find(route.target_id).entry.importing}
        closed -= {
            slot for slot, peer in view.find(route.source_id).entry.migrating if peer == route.target_id
        }
        commands: list[Command] = []
        for slot in slots:
            if slot in closed:
                commands.append(("CLUSTER", "SETSLOT", slot, "STABLE"))
            commands.append(("CLUSTER", "SETSLOT", slot, "IMPORTING", route.source_id))
        for command, reply in zip(commands, await route.target.call_many(commands), strict=True):
            if not (isinstance(reply, ReplyError) and KnownError.ALREADY_OWNER.matches(reply)):
                _expect_done(reply, f"opening slot {command[2]!r} on {route.target.address}")

    async def _mark_source(self, route: Route, slots: Sequence[int]) -> list[int]:
        """Mark the slots as migrating, and return those that are ours.

        A durable source fsyncs each mark, and serves nobody until the transaction ends.
        """
        transactions = [[slot] for slot in slots] if await _may_be_durable(route.source) else [slots]
        opened: list[int] = []
        for together in transactions:
            opened += await self.guard.change_source(route, together, "MIGRATING")
        return opened

    async def _assign(self, route: Route, slots: Sequence[int]) -> Sequence[int]:
        """Assign the slots to the target: on the target, then on the source, then on the other primaries.

        Once the target owns the slots, the move is final. A node that misses the command learns it by gossip,
        such as a source that became a replica when it lost its last slot.

        That order is unsafe while another tool moves slots to our source, which bumps its epoch for each. If
        it does so between our two commands, it claims our slot with the greater epoch, and our target yields
        and deletes the keys. So with another tool active, the source goes first. It then no longer claims the
        slot, and the target's IMPORTING mark protects the keys until the target owns it.
        """
        if self.guard.other_tool_active:
            slots = await self.guard.change_source(route, slots, "NODE")
        commands: list[Command] = [("CLUSTER", "SETSLOT", slot, "NODE", route.target_id) for slot in slots]
        for slot, reply in zip(slots, await route.target.call_many(commands), strict=True):
            _expect_done(reply, f"giving slot {slot} to {route.target.address}")
        for slot, reply in zip(slots, await route.source.call_many(commands), strict=True):
            if isinstance(reply, ReplyError) and KnownError.SLOT_HAS_KEYS.matches(reply):
                raise ReplyError(
                    f"{route.source.address} got new keys in slot {slot} meanwhile; run this again"
                )
        others = [
            self._cluster.connection(node.id)
            for node in self._cluster.view.primaries
            if node.id not in (route.source_id, route.target_id)
        ]

        async def notify(other: Client) -> None:
            try:
                await other.call_many(commands)
            except UnavailableError as problem:
                self._progress.warn(f"{problem}; it will learn the new owner from the cluster bus")

        await for_each(others, notify)
        return slots

    async def _abandon(self, route: Route, slots: Collection[int]) -> None:
        """On the target, close the slots that another tool is moving, unless keys have already arrived.

        If the source gives away a slot that is marked as importing, Valkey treats the import as finished. The
        target would take the slot from its new owner, which would then delete the keys. So no such mark may
        remain.
        """
        taken = sorted(slots)
        counts = await count_keys(route.target, taken)
        await route.target.call_many(
            [
                ("CLUSTER", "SETSLOT", slot, "STABLE")
                for slot, keys in zip(taken, counts, strict=True)
                if not keys
            ]
        )


async def _check_is_primary(node: Client) -> None:
    """Raise UnavailableError if a node has become a replica, so that the move resumes with its successor."""
    entries = parse_cluster_nodes(expect_text(await node.call("CLUSTER", "NODES")))
    if any(entry.is_myself and not entry.is_primary for entry in entries):
        raise UnavailableError(f"{node.address} has become a replica")


async def _may_be_durable(node: Client) -> bool:
    """Whether the node is in durable mode, or refuses the INFO that would tell."""
    (reply,) = await node.call_many([("INFO", "replication")])
    return not isinstance(reply, bytes) or needed_replicas(parse_info(text_of(reply))) > 0


def _expect_done(reply: Reply, doing: str) -> None:
    """Check a SETSLOT reply. If either node became a replica, the move can resume with its successor."""
    role_errors = (KnownError.NOT_A_PRIMARY, KnownError.PEER_IS_NOT_A_PRIMARY)
    if isinstance(reply, ReplyError) and any(error.matches(reply) for error in role_errors):
        raise UnavailableError(f"{reply} ({doing})")
    expect_ok(reply, doing)
