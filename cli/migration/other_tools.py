"""Detect concurrent slot moves by another `shoal`, by `redis-cli` or by a manual SETSLOT.

The source's MIGRATING mark acts as a lock, and the tool that sets it moves the slot. We skip a slot that is
marked for another target or already reassigned. Other tools may overwrite our mark, so we check it again
before assigning the slot to the target.

We must not overwrite theirs, even for a moment: ASK would send clients to our target, and their writes would
stay behind there. NX prevents that. On a source that lacks NX, we can only restore the mark at once.
"""

from __future__ import annotations

from collections.abc import Container, Sequence

from shoal.cli.errors import ReplyError, UnavailableError
from shoal.cli.migration.key_mover import Route
from shoal.cli.migration.slot_transactions import SlotTransactions
from shoal.cli.network.client import Command
from shoal.cli.topology.discovery import expect_text
from shoal.cli.topology.views import NodeEntry, Topology, parse_cluster_nodes, primary_ids
from shoal.cluster.slot_sets import bits_of, slots_of
from shoal.support.error_texts import KnownError


class SlotGuard:
    """Tracks which slots are still ours to move.

    `taken` has the slots that another tool took, and `refused` the source's errors by slot.
    `other_tool_active` is set once there is any sign of another tool.
    """

    def __init__(self, view: Topology) -> None:
        self._marks_before = {
            (node.id, slot): peer for node in view.primaries for slot, peer in node.entry.migrating
        }
        self._primaries_before = {node.id: primary_ids(node.view) for node in view.primaries}
        """The primaries that each source knew when we planned."""
        self._nx_by_node: dict[str, bool] = {}
        self._transactions = SlotTransactions()
        self.taken: set[int] = set()
        self.refused: dict[int, ReplyError] = {}
        self.other_tool_active = False

    def replace_only(self, marks: Container[tuple[int, str]]) -> None:
        """Allow overwriting only these existing (slot, target) marks. The others belong to another tool."""
        self._marks_before = {
            (source, slot): peer
            for (source, slot), peer in self._marks_before.items()
            if (slot, peer) in marks
        }

    async def filter_ours(self, route: Route, slots: Sequence[int], *, opened: bool) -> list[int]:
        """Return the slots that are still ours to move. `opened` says whether we have marked them."""
        if not slots:
            return []
        text = await route.source.call("CLUSTER", "NODES")
        return self._select_ours(route, parse_cluster_nodes(expect_text(text)), slots, opened=opened)

    async def change_source(self, route: Route, slots: Sequence[int], state: str) -> list[int]:
        """Run SETSLOT MIGRATING or NODE on the source, in one transaction with CLUSTER NODES.

        Returns the slots that were ours and changed. Changes to other tools' slots are undone.
        """
        if not slots:
            return []
        changes: list[Command] = [("CLUSTER", "SETSLOT", slot, state, route.target_id) for slot in slots]
        if state == "MIGRATING" and await self._has_nx(route):
            changes = [
                change if self._changes_target(route, slot) else (*change, "NX")
                for slot, change in zip(slots, changes, strict=True)
            ]
        outcome = await self._transactions.run(route.source, [("CLUSTER", "NODES"), *changes])
        before = parse_cluster_nodes(expect_text(outcome[0]))
        ours = set(self._select_ours(route, before, slots, opened=state == "NODE"))
        changed = set()
        for slot, reply in zip(slots, outcome[1:], strict=True):
            if not isinstance(reply, ReplyError):
                changed.add(slot)
            elif slot in ours:
                where = f"slot {slot}, {route.source.address} to {route.target.address}"
                self.refused[slot] = ReplyError(f"{where}: {reply}")
        await route.source.call_many(_undo(before, changed - ours))
        if any(map(KnownError.PEER_IS_NOT_A_PRIMARY.matches, outcome[1:])):
            raise UnavailableError(f"{route.target.address} has become a replica")
        return [slot for slot in slots if slot in ours and slot not in self.refused]

    def _changes_target(self, route: Route, slot: int) -> bool:
        """Whether we replace an older MIGRATING mark of this slot, which NX would refuse."""
        return self._marks_before.get((route.source_id, slot)) not in (None, route.target_id)

    async def _has_nx(self, route: Route) -> bool:
        """Whether the source's CLUSTER HELP lists NX for SETSLOT.

        Trying would not tell, because Valkey ignores an unknown option.
        """
        if route.source_id not in self._nx_by_node:
            (lines,) = await route.source.call_many([("CLUSTER", "HELP")])
            self._nx_by_node[route.source_id] = isinstance(lines, list) and any(
                line.startswith("SETSLOT ") and "[NX]" in line for line in map(expect_text, lines)
            )
        return self._nx_by_node[route.source_id]

    def _select_ours(
        self, route: Route, view: Sequence[NodeEntry], slots: Sequence[int], *, opened: bool
    ) -> list[int]:
        """Select our slots. An opened slot must have our mark; an unopened one may have none or its old one.

        If the target is failed over, Shoal and Valkey point our marks to its successor. They do so when they
        hear of the promotion, and list the target as a primary until it steps down itself. So a mark that
        names a new primary is no sign of another tool. It makes us plan again.
        """
        source = next(entry for entry in view if entry.is_myself)
        if not source.is_primary:
            raise UnavailableError(f"{route.source.address} has become a replica")
        owned = source.slot_bits
        marks = dict(source.migrating)

        def is_ours(slot: int) -> bool:
            before = self._marks_before.get((route.source_id, slot))
            allowed = {route.target_id} if opened else {route.target_id, before, None}
            return bool(owned >> slot & 1) and marks.get(slot) in allowed

        ours = [slot for slot in slots if is_ours(slot)]
        lost = set(slots).difference(ours)
        target = next((entry for entry in view if entry.id == route.target_id), None)
        has_lost_target = target is None or not target.is_primary or "fail" in target.flags
        if lost and has_lost_target:
            raise UnavailableError(f"{route.target.address} is not a primary any more, or does not answer")
        promoted = primary_ids(view) - self._primaries_before[route.source_id]
        if any(marks.get(slot) in promoted for slot in lost):
            raise UnavailableError(f"the primaries have changed during the move to {route.target.address}")
        self.taken.update(lost)
        self.other_tool_active |= bool(source.importing or lost)
        return ours


def _undo(before: Sequence[NodeEntry], slots: set[int]) -> list[Command]:
    """Build the commands that restore the owner and the MIGRATING mark of these slots."""
    commands: list[Command] = []
    for entry in before:
        commands += [
            ("CLUSTER", "SETSLOT", slot, "NODE", entry.id)
            for slot in slots_of(entry.slot_bits & bits_of(slots))
        ]
        commands += [
            ("CLUSTER", "SETSLOT", slot, "MIGRATING", peer) for slot, peer in entry.migrating if slot in slots
        ]
    return commands
