"""Moving slots while somebody else does: another `shoal`, `redis-cli`, or an operator's own SETSLOT.

The source's MIGRATING mark tells whose a slot is. Who sets the mark moves the slot; who finds another
target's mark there, or the slot given away, leaves it alone. Tools that do not look at marks may still set
theirs over ours: so the mark is looked at again before the slot is given to the target.
"""

from __future__ import annotations

from collections.abc import Sequence

from shoal.cli.client import Command
from shoal.cli.discovery import expect_text
from shoal.cli.errors import ReplyError, UnavailableError
from shoal.cli.migration.key_mover import Route
from shoal.cli.topology import ClusterView, NodeLine, parse_cluster_nodes, slots_in


class SlotGuard:
    """Notes in `taken` the slots that somebody else has taken in hand, in `refused` what the source refused.

    `in_company` tells whether somebody else is at work.
    """

    def __init__(self, view: ClusterView) -> None:
        self._marks_before = {
            (node.id, slot): peer for node in view.primaries for slot, peer in node.line.migrating
        }
        self.taken: set[int] = set()
        self.refused: dict[int, ReplyError] = {}
        self.in_company = False

    async def look(self, route: Route, slots: Sequence[int], *, opened: bool) -> list[int]:
        """Those of the slots that are ours to move; `opened` tells whether we have marked them already."""
        if not slots:
            return []
        text = await route.source.call("CLUSTER", "NODES")
        return self._sort_out(route, parse_cluster_nodes(expect_text(text)), slots, opened=opened)

    async def change_source(self, route: Route, slots: Sequence[int], state: str) -> list[int]:
        """SETSLOT at the source, MIGRATING to or NODE the target, in one transaction with a look.

        Returns the slots that were still ours and are changed. Those of others are put back as they were.
        """
        if not slots:
            return []
        changes: list[Command] = [("CLUSTER", "SETSLOT", slot, state, route.target_id) for slot in slots]
        replies = await route.source.call_many([("MULTI",), ("CLUSTER", "NODES"), *changes, ("EXEC",)])
        outcome = replies[-1]
        if not isinstance(outcome, list) or len(outcome) != len(changes) + 1:
            raise ReplyError(f"{route.source.address} refused a transaction: {outcome!r:.200}")
        before = parse_cluster_nodes(expect_text(outcome[0]))
        ours = set(self._sort_out(route, before, slots, opened=state == "NODE"))
        for slot, reply in zip(slots, outcome[1:], strict=True):
            if slot in ours and isinstance(reply, ReplyError):
                where = f"slot {slot}, {route.source.address} to {route.target.address}"
                self.refused[slot] = ReplyError(f"{where}: {reply}")
        await route.source.call_many(_undo(before, set(slots) - ours))
        return [slot for slot in slots if slot in ours and slot not in self.refused]

    def _sort_out(
        self, route: Route, view: Sequence[NodeLine], slots: Sequence[int], *, opened: bool
    ) -> list[int]:
        """An opened slot has our mark; before, it has none, or one that was there when we began.

        When the target is failed over, our marks name its successor, where Shoal and Valkey serve.
        """
        source = next(line for line in view if line.is_myself)
        if not source.is_primary:
            raise UnavailableError(f"{route.source.address} has become a replica")
        owned, marks = set(slots_in(source.ranges)), dict(source.migrating)

        def is_ours(slot: int) -> bool:
            before = self._marks_before.get((route.source_id, slot))
            good = {route.target_id} if opened else {route.target_id, before, None}
            return slot in owned and marks.get(slot) in good

        ours = [slot for slot in slots if is_ours(slot)]
        target = next((line for line in view if line.id == route.target_id), None)
        if len(ours) < len(slots) and (target is None or not target.is_primary or "fail" in target.flags):
            raise UnavailableError(f"{route.target.address} is not a primary any more, or does not answer")
        self.taken.update(set(slots).difference(ours))
        self.in_company |= bool(source.importing) or len(ours) < len(slots)
        return ours


def _undo(before: Sequence[NodeLine], slots: set[int]) -> list[Command]:
    """What makes slots at a node as they were: their owner, and the mark of a slot that is on its way."""
    commands: list[Command] = []
    for line in before:
        commands += [
            ("CLUSTER", "SETSLOT", slot, "NODE", line.id) for slot in slots_in(line.ranges) if slot in slots
        ]
        commands += [
            ("CLUSTER", "SETSLOT", slot, "MIGRATING", peer) for slot, peer in line.migrating if slot in slots
        ]
    return commands
