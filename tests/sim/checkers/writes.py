"""The clients' history has no anomaly, apart from those that docs/operations/guarantees.md allows.

The checkers of `shoal torture` find the anomalies. In durable mode, nothing excuses a lost write. In the
default mode, this module must have seen that very write disappear, in one of three ways:

- A primary restarted from files that lack it. `restarts.py` checks what the files must hold.
- A primary was replaced by a replica that lacks it, and then copied its successor. Or it was elected again
  before that, but the write's slot had moved away. Or it stayed a primary of other slots, and a repair kept
  its successor's value of the key, and set its own aside.
- The source of a key-by-key migration failed over or restarted, and its open slot reverted to an earlier
  state. Keys then exist on both sides, and the repair keeps one value.

In both modes, a primary that has been replaced may serve old data until it finds out, unless reads are
linearizable.

Each excuse ends. A dropped write excuses a read only if the read lacks that write, and only until the node
has it again. A reverted migration excuses nothing that begins after the slot is whole on one shard.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from math import inf
from typing import TYPE_CHECKING

from shoal.cli.migration.conflicts import PREFIX
from shoal.cli.torture.checkers import Anomaly, FinalLists, Finding, check
from shoal.cli.torture.history import Operation, Outcome
from shoal.cluster.slot_owners.handoffs import hidden_slots
from tests.sim.actors.clients import FORWARDED
from tests.sim.checkers import Checker, Step, Violation
from tests.sim.checkers.datasets import Append, appends_of, database_of, owns, slot_of
from tests.sim.nodes.node import Ending, Node

if TYPE_CHECKING:
    from tests.sim.harness.world import World

OpenSlots = dict[int, set[bytes]]
"""The keys that are left in each migrating slot."""


@dataclass
class Period:
    began_ms: float
    ended_ms: float = inf

    def overlaps(self, operation: Operation) -> bool:
        return (
            self.began_ms <= 1000 * (operation.completed or inf) and 1000 * operation.invoked <= self.ended_ms
        )


@dataclass
class Gap:
    """The writes that a node has dropped at once. They end one by one, as it gets them back."""

    node: Node
    was_primary: bool
    began_ms: int
    missing: set[Append]
    ended_ms: dict[Append, int]

    def hides(self, append: Append, read: Operation) -> bool:
        """A replica's gap matters only if it takes over. A primary passes its gap on to its replicas."""
        if not (append in self.missing or append in self.ended_ms):
            return False
        period = Period(self.began_ms, self.ended_ms.get(append, inf))
        return (self.was_primary or read.node in (self.node.name, FORWARDED)) and period.overlaps(read)


@dataclass
class Takeover:
    """A successor at its promotion."""

    successor: Node
    at_ms: int
    held: set[Append]
    slot_bits: int


class WritesSurvive(Checker):
    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._former: dict[Node, set[Append]] = {}
        """A node's data before the restart or full sync that is in progress."""
        self._former_open_slots: dict[Node, OpenSlots] = {}
        self._dropped: defaultdict[Node, set[Append]] = defaultdict(set)
        self._before_reset: defaultdict[Node, set[Append]] = defaultdict(set)
        self._excused: defaultdict[int, dict[Append, str]] = defaultdict(dict)
        """By lineage: the writes that no primary of the shard has any longer, with the cause."""
        self._unreplicated: dict[Node, set[Append]] = {}
        """The writes that a primary's successor lacked, until that primary syncs or wins its role back."""
        self._takeovers: dict[Node, Takeover] = {}
        """For those primaries, which acknowledge writes until they hear of their successor."""
        self._moved_bits = 0
        self._owned_bits: defaultdict[Node, int] = defaultdict(int)
        self._opened_ms: defaultdict[int, dict[int, int]] = defaultdict(dict)
        """By lineage: when the shard began to migrate each slot key by key."""
        self._reverted: defaultdict[int, list[Period]] = defaultdict(list)
        """For the slots whose migration has reverted: from that time until the slot was whole again."""
        self._gaps: list[Gap] = []

    # --- restarts and failovers --------------------------------------------------------------------

    def ended(self, node: Node, ending: Ending) -> None:
        self._former[node], self._former_open_slots[node] = appends_of(node), _open_slots(node)

    def started(self, node: Node) -> None:
        if node.view.myself.is_primary:
            self.promoted(node)
            self._find_reverted_slots(node, self._former_open_slots.get(node, {}))
        self._record_drop(node, self._cause_of_restart(node), appends_of(node))

    def erased(self, node: Node, *, keeps_identity: bool) -> None:
        self._record_drop(node, self._cause_of_restart(node), set())

    def _cause_of_restart(self, node: Node) -> str:
        return "restart" if node in self.world.lineages.open_tenures else ""

    def promoted(self, node: Node) -> None:
        """The writes that a new primary has are not lost after all, unless their slot has moved away."""
        self._owned_bits[node] |= node.view.myself.slot_bits
        excused = self._excused[self.world.lineages.of(node)]
        for key, value in appends_of(node) & excused.keys():
            if owns(node, slot_of(key)):
                del excused[key, value]
        for rival in self.world.lineages.rivals_of(node):
            may_continue = rival.is_alive and not rival.server.pause.failover_until_ms
            self._find_reverted_slots(node, {} if may_continue else _open_slots(rival))
        if not self.world.options.durable_replicas:
            self._find_stranded_writes(node)

    def _find_stranded_writes(self, node: Node) -> None:
        """A primary that wins its role back cannot restore the writes of a slot that has left its shard."""
        lineages = self.world.lineages
        held = appends_of(node)
        for key, value in self._missed_by_successor(node, held):
            if not owns(node, slot_of(key)):
                self._excused[lineages.of(node)][key, value] = "failover"
        epoch = node.view.myself.config_epoch
        if all(rival.view.myself.config_epoch < epoch for rival in lineages.rivals_of(node)):
            self._unreplicated.pop(node, None)
        for rival in lineages.rivals_of(node):
            if rival.view.myself.config_epoch < epoch:
                missed = self._may_hold(rival) - held
                self._unreplicated[rival] = {each for each in missed if owns(node, slot_of(each[0]))}
                self._takeovers[rival] = Takeover(
                    node, self.world.scheduler.now, held, node.view.myself.slot_bits
                )

    def _missed_by_successor(self, node: Node, held: set[Append]) -> set[Append]:
        """Return those of a replaced primary's writes that it had alone, or took after it was replaced."""
        missed = self._unreplicated.get(node, set()) & held
        takeover = self._takeovers.get(node)
        if takeover is None or node not in self._unreplicated:
            return missed
        for key, value in held - takeover.held:
            write = self.world.clients.history.operations[int(value)]
            is_late = write.node == node.name and Period(takeover.at_ms).overlaps(write)
            if is_late and takeover.slot_bits >> slot_of(key) & 1:
                missed.add((key, value))
        return missed

    def replacing_dataset(self, node: Node, source: Node) -> None:
        self._former[node] = appends_of(node)

    def synced(self, node: Node, source: Node) -> None:
        lineages = self.world.lineages
        self._unreplicated.pop(node, None)
        if source in self._takeovers and self._takeovers[source].successor is node:
            del self._takeovers[source]  # it has kept its role
        own = lineages.open_tenures.get(node)
        was_replaced = own is not None and any(
            other is not own and other.lineage == own.lineage and other.ended_ms > own.began_ms
            for other in lineages.tenures
            if other.began_ms >= own.began_ms or other.ended_ms == inf
        )
        self._record_drop(node, "failover" if was_replaced else "", appends_of(node))

    def _close_gaps(self, node: Node, held: set[Append]) -> None:
        for gap in self._gaps:
            if gap.node is node:
                gap.ended_ms |= dict.fromkeys(gap.missing & held, self.world.scheduler.now)
                gap.missing -= held

    def converged(self) -> None:
        """What a node lacks now has moved to another shard, or is lost for good."""
        for gap in self._gaps:
            gap.ended_ms |= dict.fromkeys(gap.missing, self.world.scheduler.now)
            gap.missing.clear()
        for node in self._unreplicated:
            if node.is_alive and node.view.myself.owns_slots:
                self._find_overwritten_writes(node)
        self.review()

    def _find_overwritten_writes(self, node: Node) -> None:
        """Excuse the writes that a replaced primary had alone, if a repair has set their key aside."""
        held = set().union(*map(appends_of, self.world.alive))
        set_aside = {(name, saved) for name, saved in held if name.startswith(PREFIX.encode())}
        for key, value in self._unreplicated[node] - appends_of(node):
            if any(name.endswith(b":" + key) and saved == value for name, saved in set_aside):
                self._excused[self.world.lineages.of(node)][key, value] = "failover"

    def _record_drop(self, node: Node, cause: str, held: set[Append]) -> None:
        self._close_gaps(node, held)
        if node in self._former:
            lineages, dropped = self.world.lineages, self._former.pop(node) - held
            self._dropped[node] |= dropped
            if dropped:
                self._gaps.append(Gap(node, bool(cause), self.world.scheduler.now, set(dropped), {}))
            if cause and dropped:
                dropped = dropped.difference(*map(self._may_hold, lineages.rivals_of(node)))
                self._excused[lineages.of(node)] |= dict.fromkeys(dropped, cause)

    def _may_hold(self, node: Node) -> set[Append]:
        """A dead node keeps its last server object, but has nothing once its files are erased."""
        return appends_of(node) if node.is_alive else self._former.get(node, set())

    # --- migrations --------------------------------------------------------------------------------

    def stepped(self, step: Step) -> None:
        node, lineages = step.node, self.world.lineages
        if step.empties:
            self._before_reset[node] |= appends_of(node)
        self._owned_bits[node] |= node.view.myself.slot_bits | node.view.importing_bits
        self._moved_bits |= node.view.migrating_bits | node.view.importing_bits | hidden_slots(node.view)
        for slot in node.view.migrating if node.view.myself.is_primary else ():
            opened_ms = self._opened_ms[lineages.of(node)].setdefault(slot, self.world.scheduler.now)
            if any(
                owns(rival, slot) and slot not in rival.view.migrating for rival in lineages.rivals_of(node)
            ):
                self._record_revert(slot, opened_ms)

    def _record_revert(self, slot: int, opened_ms: int) -> None:
        if Period(opened_ms) not in self._reverted[slot]:
            self._reverted[slot].append(Period(opened_ms))

    def review(self) -> None:
        for slot in {slot for opened in self._opened_ms.values() for slot in opened}:
            if owner := self._sole_holder(slot):
                self._opened_ms[self.world.lineages.of(owner)].pop(slot, None)
                for period in self._reverted[slot]:
                    period.ended_ms = min(period.ended_ms, self.world.scheduler.now)

    def _sole_holder(self, slot: int) -> Node | None:
        """The slot's owner, if the slot is closed and no other primary has it or any of its keys."""
        world = self.world
        primaries = list(world.lineages.open_tenures)
        holders = [node for node in primaries if owns(node, slot) or database_of(node).count_in_slot(slot)]
        is_open = any(slot in node.view.migrating or slot in node.view.importing for node in primaries)
        is_whole = len(holders) == 1 and owns(holders[0], slot) and world.alive == world.nodes
        return holders[0] if is_whole and not is_open else None

    def has_moved(self, slot: int) -> bool:
        return bool(self._moved_bits >> slot & 1)

    def _find_reverted_slots(self, node: Node, before: OpenSlots) -> None:
        now = _open_slots(node)
        for slot, opened_ms in self._opened_ms[self.world.lineages.of(node)].items():
            if owns(node, slot) and (slot not in now or now[slot] != before.get(slot)):
                self._record_revert(slot, opened_ms)
                self._record_outdated_keys(node, slot)

    def _record_outdated_keys(self, node: Node, slot: int) -> None:
        """The source may even be back at a state before the migration. It then hides the newer keys."""
        held, keys = appends_of(node), set(database_of(node).keys_in_slot(slot))
        for write in self.world.clients.history.operations:
            for key in write.request.keys if write.request.slot == slot else ():
                if (key, write.value) not in held and (key in keys or slot not in node.view.migrating):
                    self._excused[self.world.lineages.of(node)][key, write.value] = "reverted migration"

    # --- what the clients saw ----------------------------------------------------------------------

    def check_wait(self, primary: Node | None, operations: Sequence[Operation], replicas: int) -> None:
        """The replicas that WAIT counts have the writes. So a failover to one of them excuses nothing."""
        writes = [each for each in operations if _is_acknowledged_write(each)]
        if not replicas or not writes or self.has_moved(writes[-1].request.slot):
            return
        key, value = writes[-1].request.keys[0], writes[-1].value
        copies = sum(
            (key, value) in self._dropped[node]
            or value in (database_of(node, key).stored(key) or ())
            or (key, value) in self._before_reset[node]
            for node in self.world.machines
            if node is not primary
        ) - (primary is None)
        if copies < replicas:
            raise Violation(f"WAIT counted {replicas} replicas, but {copies} had the {writes[-1]}")

    def check_history(self, final: FinalLists) -> None:
        history, counts = self.world.clients.history, self.world.counts
        counts["acknowledged writes"] += sum(map(_is_acknowledged_write, history.operations))
        causes = [(finding, self._cause(finding, final)) for finding in check(history, final)]
        for finding, cause in causes:
            if finding.anomaly is Anomaly.LOST:
                counts.update(["lost writes", f"lost writes: {cause or 'unexplained'}"])
        if unexplained := [finding for finding, cause in causes if not cause]:
            raise Violation(str(min(unexplained, key=lambda finding: finding.anomaly is not Anomaly.LOST)))

    def _cause(self, finding: Finding, final: FinalLists) -> str:
        """The documented cause of an anomaly, or an empty string."""
        key, operations = finding.key, finding.operations
        if self.world.options.directives["cluster_durable_linearizable_reads"]:
            return ""
        if finding.anomaly is Anomaly.STALE_READ and self._had_rival(operations[0]):
            return "failover"
        if self.world.options.durable_replicas:
            return ""
        match finding.anomaly:
            case Anomaly.LOST:
                return self._cause_of_loss(key, operations[0])
            case Anomaly.UNDONE_READ:
                return min(self._cause_of_loss(key, write) for write in operations[1:])
            case Anomaly.TORN if self.has_moved(operations[0].request.slot):
                write, read = operations[0], operations[-1]
                return self._cause_of_loss(key, write) or self._cause_of_gap((key, write.value), read)
            case Anomaly.STALE_READ:
                read = operations[0]
                seen = read.lists[read.request.keys.index(key)]
                return self._cause_of_gap((key, final[key][len(seen)]), read)
        return ""

    def _cause_of_loss(self, key: bytes, write: Operation) -> str:
        for excused in self._excused.values():
            if cause := excused.get((key, write.value)):
                return cause
        return self._cause_in_slot(write)

    def _cause_of_gap(self, missed: Append, read: Operation) -> str:
        """A node that has lost writes can serve without them, until a failover or a repair restores them."""
        if any(gap.hides(missed, read) for gap in self._gaps):
            return "restart"
        return self._cause_in_slot(read)

    def _cause_in_slot(self, operation: Operation) -> str:
        periods = self._reverted[operation.request.slot]
        return "reverted migration" if any(period.overlaps(operation) for period in periods) else ""

    def _had_rival(self, read: Operation) -> bool:
        """Whether the shard had another primary during the read, or has had one since this one took over."""
        tenures = [each for each in self.world.lineages.tenures if each.began_ms <= 1000 * read.completed]
        return any(
            other is not own
            and other.lineage == own.lineage
            and (other.began_ms >= own.began_ms or self._may_be_behind(other.ended_ms, read))
            for own in tenures
            if self._may_have_served(own.node, read) and own.ended_ms >= 1000 * read.invoked
            for other in tenures
        )

    def _may_have_served(self, node: Node, read: Operation) -> bool:
        has_owned = self._owned_bits[node] >> read.request.slot & 1
        return bool(has_owned) if read.node == FORWARDED else read.node == node.name

    def _may_be_behind(self, predecessor_ended_ms: float, read: Operation) -> bool:
        """In the default mode, a successor may lack writes, and its predecessor may win the slots back."""
        return not self.world.options.durable_replicas and predecessor_ended_ms >= 1000 * read.invoked


def _is_acknowledged_write(operation: Operation) -> bool:
    return operation.request.is_write and operation.outcome is Outcome.ACKNOWLEDGED


def _open_slots(node: Node) -> OpenSlots:
    return {slot: set(database_of(node).keys_in_slot(slot)) for slot in node.view.migrating}
