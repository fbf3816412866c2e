"""Run a plan of slot moves to completion, across failovers, and report the result."""

from __future__ import annotations

import time
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from functools import reduce
from operator import or_

import trio

from shoal.cli.console.output import Json, Printer
from shoal.cli.console.terminal import print_stderr
from shoal.cli.console.wording import count
from shoal.cli.errors import CliError, MoveCancelledError, ReplyError, UnavailableError
from shoal.cli.migration.announcement import Announcement, announcing
from shoal.cli.migration.evictions import EvictionBaseline, read_baseline
from shoal.cli.migration.interruption import read_aftermath
from shoal.cli.migration.key_mover import MigrateOptions
from shoal.cli.migration.progress import Tally, progress_for
from shoal.cli.migration.slot_mover import SlotMover
from shoal.cli.topology.discovery import Cluster
from shoal.cli.topology.health import format_ranges
from shoal.cli.topology.key_counts import keys_to_move
from shoal.cli.topology.migrations import running_migrations
from shoal.cli.topology.move_progress import RunningPlan
from shoal.cli.topology.readiness import sees_whole_cluster
from shoal.cli.topology.remedies import shell_command
from shoal.cli.topology.views import Topology, primary_ids
from shoal.cluster.plans import Move
from shoal.cluster.slot_sets import bits_of, ranges_to_bits, slots_of
from shoal.cluster.slots import slot_ranges
from shoal.support.error_texts import KnownError

AGREEMENT_TIMEOUT = 15.0
TAKEOVER_TIMEOUT = 60.0
_TAKEOVER_POLL = 0.2
_MAX_ATTEMPTS = 5
_REPORT_SECONDS = 5


@trio.lowlevel.enable_ki_protection  # Ctrl-C takes effect at an await, so no call is left half done
async def move_slots(
    cluster: Cluster, moves: Sequence[Move], printer: Printer, options: MigrateOptions, *, force: bool = False
) -> dict[str, Json]:
    """Run all moves, print a summary, and return the fields for `--json`. `force` accepts evictions."""
    async with announcing(cluster, moves) as announcement:
        return await move_stage(cluster, moves, printer, options, announcement, force=force)


@trio.lowlevel.enable_ki_protection
async def move_stage(
    cluster: Cluster,
    moves: Sequence[Move],
    printer: Printer,
    options: MigrateOptions,
    announcement: Announcement,
    *,
    force: bool,
) -> dict[str, Json]:
    """Like `move_slots`, for a part of a plan that the caller announces."""
    baseline = await read_baseline(cluster, moves)
    started = time.monotonic()
    runner = PlanRunner(cluster, printer, options)
    try:
        await runner.execute(moves, announcement)
    except CliError:  # a target may have evicted keys for slots that it did not get
        with trio.move_on_after(_REPORT_SECONDS), suppress(CliError):
            await _report_evictions(cluster, baseline, {move.target for move in moves}, printer, force=force)
        raise
    seconds = time.monotonic() - started
    if not await cluster.wait_for_agreement(AGREEMENT_TIMEOUT):
        printer.warning("The slots are moved, but some node has not heard of it yet; see shoal check.")
    lost = runner.taken_by_others(moves)
    if lost:
        _report_taken(cluster.view, lost, printer)
    keys = await runner.count_moved_keys(moves)
    receivers = () if keys == 0 else {move.target for move in moves}
    await _report_evictions(cluster, baseline, receivers, printer, force=force)
    with_keys = "" if keys is None else f" with {count(keys, 'key')}"
    printer.result(f"Moved {count(runner.slots_moved, 'slot')}{with_keys} in {seconds:.1f} s.")
    return {
        "moved_slots": runner.slots_moved,
        "moved_keys": runner.keys_moved if keys is None else keys,
        "moved_bytes": runner.bytes_moved,
        "moved_atomically": runner.slots_moved_atomically,
        "seconds": round(seconds, 3),
        "moves": describe_moves(moves),
        "taken_by_others": [list(pair) for pair in slot_ranges(sorted(lost))],
    }


async def _report_evictions(
    cluster: Cluster, baseline: EvictionBaseline, receivers: Collection[str], printer: Printer, *, force: bool
) -> None:
    for node_id, evicted in (await baseline.evicted_since(cluster, receivers)).items():
        address = cluster.view.find(node_id).address
        printer.loss(f"{address} evicted {count(evicted, 'key')} meanwhile.", is_accepted=force)


class PlanRunner:
    """Moves slots, and resumes with the remaining ones after a failover."""

    def __init__(self, cluster: Cluster, printer: Printer, options: MigrateOptions) -> None:
        self._cluster = cluster
        self._printer = printer
        self._options = options
        self._remaining: Mapping[str, set[int]] = {}
        self._taken: set[int] = set()
        self._known_marks = {mark for node in cluster.view.primaries for mark in node.entry.migrating}
        """The MIGRATING marks that we may overwrite: those that the plan has seen, and our own."""
        self._is_resumed = False
        self._all_slots = 0
        self._before = cluster.view
        """The cluster at the start of the latest attempt, to which the next three fields belong too."""
        self._mover: SlotMover | None = None
        self._tally = Tally()
        self._started = 0.0
        self._progress = self._tally.progress(0)
        self._is_cancelled = False
        self._scope = trio.CancelScope()
        self.slots_moved = 0
        self.keys_moved = 0
        self.bytes_moved = 0
        self.slots_moved_atomically = 0

    async def execute(self, moves: Sequence[Move], announcement: Announcement) -> None:
        """Run the moves. If that ends early, print the commands that resume them, then raise."""
        self._all_slots = sum(len(move.slots) for move in moves)
        announcement.raise_if_cancelled()
        announcement.status = self._status
        announcement.stop_stage = self._cancel
        try:
            with self._scope:
                await self._move_across_failovers(moves)
        except MoveCancelledError:
            self._is_cancelled = True
        finally:
            left = await self._report_rest()
        if self._is_cancelled:  # even if no slot is left, the command may have further steps
            moved = self._all_slots - len(self._taken) - left
            raise MoveCancelledError(
                f"Another client has cancelled the move, after {moved} of {count(self._all_slots, 'slot')}."
            )

    def _status(self) -> RunningPlan:
        left = sum(len(slots - self._taken) for slots in self._remaining.values())
        if (
            self._tally.sent_bytes != self._progress.copied_bytes
        ):  # a wait between two migrations says nothing
            self._progress = self._tally.progress(trio.current_time() - self._started)
        progress = self._progress if self._tally.sent_bytes else self._tally.progress(0)
        return RunningPlan(self._all_slots - left, self._all_slots, progress, self._options.rate)

    async def _cancel(self) -> None:
        """End the plan as Ctrl-C would."""
        self._is_cancelled = True
        if self._mover is not None:
            await self._mover.wind_down()
        self._scope.cancel()

    async def _move_across_failovers(self, moves: Sequence[Move]) -> None:
        for attempt in range(_MAX_ATTEMPTS):
            try:
                await self._move(moves)
                return
            except UnavailableError as error:
                if attempt == _MAX_ATTEMPTS - 1:
                    raise
                moves = await self._wait_for_successors(error)
                self._is_resumed = True
                if not moves:
                    self._remaining = {}
                    return

    async def _move(self, moves: Sequence[Move]) -> None:
        """Make one attempt at the moves, and add what it has moved to the totals."""
        with progress_for(self._printer) as progress:
            mover = SlotMover(self._cluster, self._options, progress)
            self._known_marks |= {(slot, move.target) for move in moves for slot in move.slots}
            mover.guard.replace_only(self._known_marks)
            self._remaining = mover.remaining
            self._before = self._cluster.view
            self._mover = mover
            self._tally = progress.tally
            self._started = trio.current_time()
            try:
                await mover.execute(moves)
            finally:
                self._mover = None
                self.slots_moved += mover.slots_moved
                self.keys_moved += mover.keys_moved
                self.bytes_moved += mover.bytes_moved
                self.slots_moved_atomically += mover.slots_moved_atomically
                self._taken |= mover.guard.taken
        for refusal in mover.guard.refused.values():
            raise refusal

    async def _wait_for_successors(self, error: UnavailableError) -> list[Move]:
        """Wait for the failover, and return the remaining moves between the current primaries."""
        reason = str(error).rstrip(".")
        self._printer.warning(f"{reason}. Going on as soon as all slots are served again.")
        before = self._cluster.view
        left = {target: slots - self._taken for target, slots in self._remaining.items()}
        with trio.move_on_after(TAKEOVER_TIMEOUT):
            while True:
                try:
                    await self._cluster.load()
                    running = await running_migrations(self._cluster)
                    view = await self._cluster.load()  # a migration may have ended since the last view
                    moves = moves_left(before, view, left)
                    for move in moves or ():
                        await self._introduce_source(view, move)
                    all_serve = all(sees_whole_cluster(node.cluster_info) for node in view.primaries)
                    if moves is not None and not running and all_serve:
                        await self._close_moved(view, {slot for slots in left.values() for slot in slots})
                        # The nodes may have finished a migration while we could not watch it.
                        left_before = sum(map(len, left.values()))
                        left_now = sum(len(move.slots) for move in moves)
                        self.slots_moved += left_before - left_now
                        return moves
                except UnavailableError:
                    pass  # another node is failing or restarting
                except ReplyError as refusal:
                    if KnownError.LOGIN_REFUSED.matches(refusal) or KnownError.PASSWORD.matches(refusal):
                        raise
                await trio.sleep(_TAKEOVER_POLL)
        raise error

    async def _introduce_source(self, view: Topology, move: Move) -> None:
        """Tell the target who owns the open slots that have no owner in its view.

        Redis ignores claims for a slot that it is importing. So when the source becomes a replica, the slot
        loses its owner there, and the target answers CLUSTERDOWN until an operator assigns it.
        """
        target = view.find(move.target)
        assigned = ranges_to_bits(pair for entry in target.view for pair in entry.ranges)
        opened = bits_of(slot for slot, _ in target.entry.importing) & bits_of(move.slots)
        await self._cluster.connection(target.id).call_many(
            [("CLUSTER", "SETSLOT", slot, "NODE", move.source) for slot in slots_of(opened & ~assigned)]
        )

    async def _close_moved(self, view: Topology, slots: Collection[int]) -> None:
        """Tell each source about its open slots that the target has taken. Redis would keep them open."""
        owners = view.owners()
        for node in view.primaries:
            moved = [
                slot for slot, _ in node.entry.migrating if slot in slots and node.id not in owners[slot]
            ]
            await self._cluster.connection(node.id).call_many(
                [("CLUSTER", "SETSLOT", slot, "NODE", owners[slot][0]) for slot in moved]
            )

    async def count_moved_keys(self, moves: Sequence[Move]) -> int | None:
        """Return how many keys the moves have taken along, or None if that is unknown.

        An attempt that loses a node misses some keys that move. So after one, the new owners count them.
        """
        if not self._is_resumed:
            return self.keys_moved
        moved = {slot for move in moves for slot in move.slots} - self.taken_by_others(moves)
        shares = {node.id: sorted(moved.intersection(node.slots)) for node in self._cluster.view.primaries}
        if sum(map(len, shares.values())) != len(moved):
            return None  # an owner does not answer
        try:
            return sum([sum(await keys_to_move(self._cluster, *share)) for share in shares.items()])
        except (ReplyError, UnavailableError):
            return None

    def taken_by_others(self, moves: Sequence[Move]) -> set[int]:
        """Return the slots that another tool took and that did not end up on their planned target."""
        owners = {slot: ids[0] for slot, ids in self._cluster.view.owners().items()}
        return {
            slot
            for move in moves
            for slot in move.slots
            if slot in self._taken and owners.get(slot) != move.target
        }

    async def _report_rest(self) -> int:
        """Find out which slots have not moved, print the commands that move them, and return their number."""
        remaining = {target: bits_of(slots - self._taken) for target, slots in self._remaining.items()}
        if not any(remaining.values()):
            return 0
        aftermath = await read_aftermath(self._cluster, reduce(or_, remaining.values()))
        view = self._cluster.view
        owners = {slot: ids[0] for slot, ids in view.owners().items() if len(ids) == 1}
        total = 0
        for planned_target, slots in remaining.items():
            target = _current_primary(planned_target, self._before, view, owners) or planned_target
            left = [slot for slot in slots_of(slots) if owners.get(slot) != target]
            if len(left) < slots.bit_count():  # the nodes have finished them while we did not watch
                self.slots_moved += slots.bit_count() - len(left)
                self._is_resumed = True
            if left:
                is_certain = (
                    aftermath is not None and not aftermath.moving & slots and owners.keys() >= set(left)
                )
                self._print_resume_command(target, left, is_certain=is_certain)
            total += len(left)
        return total

    def _print_resume_command(self, target: str, slots: Sequence[int], *, is_certain: bool) -> None:
        ranges = ",".join(f"{a}-{b}" if a != b else str(a) for a, b in slot_ranges(slots))
        options = ["--to", self._name_of(target), "--ranges", ranges, "--yes"]
        if self._options.key_by_key:
            options.append("--key-by-key")
        if self._options.rate:
            options += ["--rate", str(self._options.rate)]
        verb, pronoun = ("is", "it") if len(slots) == 1 else ("are", "them")
        command = shell_command("reshard", self._cluster.seed, *options)
        rest = f"{count(len(slots), 'slot')} {verb if is_certain else 'may be'} left"
        print_stderr(f"{rest}; to move {pronoun}: {command}")

    def _name_of(self, node_id: str) -> str:
        addresses = {node.id: str(node.address) for node in self._cluster.view.nodes}
        return addresses.get(node_id, node_id) if self._printer.is_brief else node_id


def moves_left(
    before: Topology, now: Topology, remaining: Mapping[str, Collection[int]]
) -> list[Move] | None:
    """Plan the remaining slots again, from their current owners to each target or its successor.

    Returns None while a slot does not have exactly one owner, a lost target has no successor, or the two ends
    of a move do not know each other as primaries.
    """
    owners = {slot: ids[0] for slot, ids in now.owners().items() if len(ids) == 1}
    routes: dict[tuple[str, str], list[int]] = {}
    for target, slots in remaining.items():
        successor = _current_primary(target, before, now, owners)
        if slots and not (successor and owners.keys() >= set(slots)):
            return None
        for slot in sorted(slots):
            routes.setdefault((owners[slot], successor), []).append(slot)
    moves = [
        Move(source, target, tuple(slots)) for (source, target), slots in routes.items() if source != target
    ]
    return moves if all(_ends_agree(now, move) for move in moves) else None


def _ends_agree(view: Topology, move: Move) -> bool:
    """Whether the source and the target know each other as primaries. SETSLOT is refused until then."""
    ends = {move.source, move.target}
    return all(ends <= primary_ids(view.find(end).view) for end in ends)


def _current_primary(target: str, before: Topology, now: Topology, owners: Mapping[int, str]) -> str:
    """Return the ID of a move's target, or of the node that has replaced it. Empty if that is unclear."""
    primaries = {node.id for node in now.primaries}
    if target in primaries:
        # It may not have heard of its successor yet.
        if now.find(target).entry.slot_bits & now.contested_bits:
            return ""
        return _marked_successor(target, before, now) or target
    former_slots = [slot for node in before.nodes if node.id == target for slot in node.slots]
    if former_slots:
        successors = {owners.get(slot, "") for slot in former_slots}
    else:
        successors = primaries & {node.id for node in before.replicas_of(target)}
    return successors.pop() if len(successors) == 1 else ""


def _marked_successor(target: str, before: Topology, now: Topology) -> str:
    """Return the promoted replica of a target to which a source has pointed its marks, if there is one."""
    replicas = {entry.id for node in before.nodes for entry in node.view if entry.primary_id == target}
    marked = {peer for node in now.primaries for _, peer in node.entry.migrating}
    return next((node.id for node in now.primaries if node.id in replicas & marked), "")


def _report_taken(view: Topology, slots: Collection[int], printer: Printer) -> None:
    """Report where the slots that another tool took are now, and what to do next."""
    ranges = format_ranges(tuple(slot_ranges(sorted(slots))))
    printer.error(f"Somebody else moved slots at the same time, and these were left to them: {ranges}.")
    for node in view.primaries:
        owned = tuple(slot_ranges(sorted(set(node.slots).intersection(slots))))
        if owned:
            printer.line(f"   {node.address} has {format_ranges(owned)}")
    if any(
        slot in slots for node in view.primaries for slot, _ in (*node.entry.migrating, *node.entry.importing)
    ):
        printer.line("   Some are still open. When the other move has ended, shoal fix closes them.")


def describe_moves(moves: Sequence[Move]) -> list[Json]:
    """Moves for `--json`."""
    return [
        {
            "source": move.source,
            "target": move.target,
            "slots": [list(pair) for pair in slot_ranges(move.slots)],
            "count": len(move.slots),
        }
        for move in moves
    ]
