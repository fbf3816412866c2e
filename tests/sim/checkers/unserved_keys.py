"""Keys that clients cannot read do no harm, and are not destroyed while they may be the last copies.

1. A value that a client has deleted or overwritten does not come back from such keys, not even through
   `shoal fix`. The operator restores no kept copy, so nothing excuses that.
2. A part of a large value is never served, and is in no kept copy.
3. An acknowledged value that leaves a primary because its slot is not served there is at another shard, is
   superseded, or is in a kept copy that a power failure would leave.
4. A run without crashes and forced commands leaves no kept copy. A node marked FAIL counts as crashed.
5. In the end, no node has keys of another shard's slot, unless SETSLOT STABLE has left them, as in Redis.
   `convergence.py` waits for that. By then all disks work, and the operator makes room for kept copies.

Rules 1 and 2 need values that the clients' lists are not, so `actors/forced_commands.py` writes its own.
After forced commands, every value must still be served, except those that Redis would lose to them too.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from typing import TYPE_CHECKING

from shoal.cli.torture.history import Outcome
from shoal.cluster.events import SetSlotStable
from shoal.cluster.state.handoff_state import Stage
from tests.sim.checkers import Checker, Step, Violation
from tests.sim.checkers.datasets import (
    PARTIAL,
    Value,
    database_of,
    foreign_slots,
    is_partial,
    owns,
    slot_of,
    values_in,
)
from tests.sim.checkers.kept_copies import kept_copies_among, read_kept_copy
from tests.sim.nodes.node import Ending, Node
from tests.sim.nodes.storage import File

if TYPE_CHECKING:
    from tests.sim.harness.world import World


class UnservedKeys(Checker):
    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.kept: set[Value] = set()
        """The values in all kept copies so far, also in those that have been lost or taken away."""
        self._files: dict[File, str] = {}
        """Those copies, each with its node and name."""
        self._is_calm = True
        """Whether the run, or its present period, has had no crash and no forced command."""
        self._earlier_files = 0
        """How many copies are from before that period."""
        self._unserved: dict[Node, set[Value]] = {}
        """The values that a primary has in slots that it neither owns nor imports key by key."""
        self._key_counts: dict[Node, int] = {}
        self._closed: defaultdict[int, set[int]] = defaultdict(set)
        """By lineage: the slots of other shards in which SETSLOT STABLE has left keys."""
        self._former: dict[Node, tuple[int, set[Value]]] = {}
        """A primary's lineage and values before the restart or full sync that is in progress."""
        self._dropped: defaultdict[int, set[Value]] = defaultdict(set)
        """By lineage: the values that its primaries have lost in those."""
        self._large_keys: list[bytes] = []
        self._required: set[Value] = set()
        """The values that must be served, or kept if they are displaced."""
        self._superseded: set[Value] = set()
        self._displaced: set[Value] = set()
        """Those whose slot a forced command may have given to a shard that lacks them."""
        self._reclaimed: set[Value] = set()
        """Those that a node with an outdated view may serve again after a forced command."""
        self._claims: list[tuple[int, int]] = []
        """The slots and the lineage of each forced claim."""

    # --- what the operator and its client do -------------------------------------------------------

    def allow_kept_copies(self) -> None:
        """Call this for a forced command."""
        self._is_calm = False

    def require_served_values(self) -> None:
        """Require all that the settled cluster serves now."""
        self._required = self._served()

    def watch_large(self, key: bytes) -> None:
        self._large_keys.append(key)

    def writing(self, keys: Iterable[bytes]) -> set[Value]:
        """Return the values that a write will supersede. Until it is safe, they may be there or not."""
        keys = set(keys)
        old = {each for each in self._required if each[0] in keys}
        self._required -= old
        return old

    def written(self, node: Node, new: set[Value], old: set[Value]) -> None:
        """The write is on all nodes of its shard, and in their files."""
        self._required |= new
        self._superseded |= old
        for slot_bits, lineage in self._claims:
            if lineage != self.world.lineages.of(node):
                self._displaced |= _in_slots(new, slot_bits)

    def forcing_slots(self, node: Node, slot_bits: int) -> None:
        """A node is about to claim slots without their keys."""
        self.allow_kept_copies()
        self._claims.append((slot_bits, self.world.lineages.of(node)))
        self._displaced |= _in_slots(self._required, slot_bits) - _values_of(node)

    def forcing_view(self, node: Node) -> None:
        """A node is about to take over or be forgotten. Its shard's slots, as it knows them, may prevail."""
        slot_bits = node.view.myself.shard_primary.slot_bits
        self.forcing_slots(node, slot_bits)
        self._reclaimed |= _in_slots(_values_of(node), slot_bits)

    def taking_over(self, replica: Node, primary: Node) -> None:
        """TAKEOVER also gives up the primary's writes that the replica lacks, including its deletions."""
        self.forcing_view(replica)
        slot_bits, held = primary.view.myself.slot_bits, _values_of(replica)
        self._required -= _in_slots(_values_of(primary), slot_bits) - held
        self._reclaimed |= _in_slots(held, slot_bits)
        for handoff in replica.view.handoffs.values():
            # The replica has missed the end of this import, so it cannot tell which keys were deleted since.
            if handoff.stage is Stage.ARRIVING:
                self._displaced |= _in_slots(held, handoff.slots & slot_bits)

    # --- what the nodes do -------------------------------------------------------------------------

    def started(self, node: Node) -> None:
        if lost := self._record_drop(node):
            self._required -= _in_slots(lost, node.view.myself.slot_bits)  # `restarts.py` judges that
        self._find_unserved(node)

    def ended(self, node: Node, ending: Ending) -> None:
        self._is_calm &= ending is Ending.SHUTDOWN and self.world.options.has_files
        self._read_kept_copies(node)
        self._remember_values(node)
        self._unserved.pop(node, None)

    def promoted(self, node: Node) -> None:
        self._find_unserved(node)

    def stepped(self, step: Step) -> None:
        node = step.node
        if self._is_calm:
            self._is_calm = not (step.forgotten or any(each.fail for each in node.view.nodes.values()))
        if isinstance(step.event, SetSlotStable) and step.event.slot in foreign_slots(node):
            self._closed[self.world.lineages.of(node)].add(step.event.slot)
        if not step.empties:
            self._find_unserved(node)

    def turned(self, node: Node) -> None:
        if node in self._unserved and self._key_counts[node] != _count_keys(node):
            self._check_removal(node)
        for key in self._large_keys:
            if owns(node, slot_of(key)) and is_partial(database_of(node).stored(key)):
                raise Violation(f"partial value: {node} serves a part of {key.decode()}")

    def replacing_dataset(self, node: Node, source: Node) -> None:
        self._remember_values(node)
        self._excuse_if_replaced(node)

    def synced(self, node: Node, source: Node) -> None:
        self._excuse_if_replaced(node)
        if node in self._unserved:
            self._check_removal(node)
            del self._unserved[node]
        self._record_drop(node)

    def _excuse_if_replaced(self, node: Node) -> None:
        """A replaced primary may lose writes in its sync, as in Redis. `writes.py` judges that."""
        if node in self._unserved and self._was_replaced(node):
            del self._unserved[node]

    def _was_replaced(self, node: Node) -> bool:
        lineages = self.world.lineages
        own = lineages.open_tenures.get(node)
        return own is None or any(
            other.lineage == own.lineage and other.node is not node and other.ended_ms > own.began_ms
            for other in lineages.tenures
            if other.began_ms >= own.began_ms or other.node in lineages.open_tenures
        )

    def _remember_values(self, node: Node) -> None:
        if node in self.world.lineages.open_tenures:
            self._former[node] = self.world.lineages.of(node), _values_of(node)

    def _record_drop(self, node: Node) -> set[Value]:
        if node not in self._former:
            return set()
        lineage, values = self._former.pop(node)
        dropped = values - _values_of(node)
        self._dropped[lineage] |= dropped
        return dropped

    def _find_unserved(self, node: Node) -> None:
        """A step comes before its effects, so a primary that is demoted by it still has all its keys."""
        if node in self._unserved:
            self._check_removal(node)
        if not node.server.is_primary:
            return
        slots = [slot for slot in foreign_slots(node) if slot not in node.view.importing]
        self._unserved.pop(node, None)
        if slots and (values := _in_slots(_values_of(node), sum(1 << slot for slot in slots))):
            self._unserved[node], self._key_counts[node] = values, _count_keys(node)

    def _check_removal(self, node: Node) -> None:
        self._key_counts[node] = _count_keys(node)
        removed = self._unserved[node] - _values_of(node)
        self._unserved[node] -= removed
        needed = set(filter(self._is_needed, removed))
        if needed:
            self.world.counts["removals of unserved keys"] += 1
            for machine in self.world.machines:
                self._read_kept_copies(machine)
        for values in self._other_copies(node):
            needed -= values
            if not needed:
                return
        raise Violation(f"last copy: {node} destroys {len(needed)} unserved values, such as {min(needed)}")

    def _is_needed(self, value: Value) -> bool:
        if not value[1].isdigit():
            return value in self._required
        return self.world.clients.history.operations[int(value[1])].outcome is Outcome.ACKNOWLEDGED

    def _other_copies(self, node: Node) -> Iterable[set[Value]]:
        """Yield what is kept, and what other primaries have. One that has lost it in a crash counts too."""
        lineages = self.world.lineages
        yield self.kept
        rivals = lineages.rivals_of(node)
        for other in lineages.history:
            if lineages.of(other) != lineages.of(node) or other in rivals:
                yield _values_of(other)
        yield from (values for other, (_, values) in self._former.items() if other is not node)
        yield from (values for lineage, values in self._dropped.items() if lineage != lineages.of(node))

    def _read_kept_copies(self, node: Node) -> None:
        for name, file in kept_copies_among(node.storage.durable_files()).items():
            if file not in self._files:
                self._files[file] = f"{name} on {node}"
                values = read_kept_copy(name, file)
                self.kept |= values
                self.world.counts["kept copies"] += 1
                if parts := [key for key, content in values if content == PARTIAL]:
                    raise Violation(f"partial value: {name} on {node} has a part of {min(parts).decode()}")

    # --- the results -------------------------------------------------------------------------------

    def review(self) -> None:
        for node in self.world.nodes:
            self._read_kept_copies(node)

    def converged(self) -> None:
        self.review()

    def may_keep(self, node: Node, slot: int) -> bool:
        """Whether Redis too would keep a primary's keys in this slot of another shard."""
        return slot in self._closed[self.world.lineages.of(node)]

    def begin_calm_period(self) -> None:
        """Call this only when the cluster has settled."""
        self._is_calm, self._earlier_files = True, len(self._files)

    def check_calm_period(self) -> None:
        self.review()
        self.world.counts["periods without a crash"] += self._is_calm
        if self._is_calm and (names := list(self._files.values())[self._earlier_files :]):
            raise Violation(f"needless kept copy: {names[0]}, although nothing has crashed")

    def check_served_values(self) -> None:
        """Call this when the cluster has settled after forced commands."""
        self.review()
        served = self._served()
        if revived := (served & self._superseded) - self._reclaimed:
            raise Violation(f"revived: {min(revived)} is served, although it was deleted or overwritten")
        missing = self._required - served
        if lost := missing - self._displaced:
            raise Violation(f"lost: {len(lost)} values that no forced command gave up, such as {min(lost)}")
        if destroyed := missing.difference(self.kept, *map(_values_of, self.world.alive)):
            raise Violation(
                f"last copy: {len(destroyed)} displaced values are gone, such as {min(destroyed)}"
            )
        self.world.counts["displaced values kept"] += len(missing)

    def _served(self) -> set[Value]:
        owners = [node for node in self.world.alive if node.view.myself.owns_slots]
        return set().union(*(_in_slots(_values_of(node), node.view.myself.slot_bits) for node in owners))


def _values_of(node: Node) -> set[Value]:
    return values_in(node.server.keyspace)


def _in_slots(values: set[Value], slot_bits: int) -> set[Value]:
    keys = {key for key in {key for key, _ in values} if slot_bits >> slot_of(key) & 1}
    return {each for each in values if each[0] in keys}


def _count_keys(node: Node) -> int:
    """Count the keys without a time to live. Only those are followed."""
    return sum(len(each) - each.store.expiry_count for each in node.server.keyspace.databases)
