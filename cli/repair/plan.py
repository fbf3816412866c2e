"""Plan how to give each broken slot one owner without losing a key. No I/O.

A slot is healthy if exactly one primary claims it, no node has it open, and no other node holds its keys.
There are two kinds of repair:

- **Finish the move.** The owner marks the slot as migrating and another node as importing, so a reshard was
  interrupted. It is completed, because only that direction gives clients correct replies throughout.
- **Gather.** In all other cases, the node with the most keys gets the slot, and the others send it their
  keys. In a tie, a node that already claims the slot wins. If that takes the slot from its only owner, it
  moves as in a reshard, because a direct claim would hide the keys that have not arrived yet.

Keys outside a slot's only owner are *stray* if the owner is not migrating the slot. No client is sent to
them, so they may be outdated. They may also be the only copies, so they are discarded only on request.

A database above 0 lives whole on the owner of one slot, its home slot, and no repair moves it. So that slot
stays with its only owner, or else goes to the node that has the database.

Source for the choice of owner: the behavior of `redis-cli --cluster fix` 7.0. That tool differs in one case:
after an interrupted reshard, it moves the keys back if the source has more of them.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, fields

from shoal.cli.errors import CliError
from shoal.cli.topology.databases import databases_in_slots, keys_by_home_slot
from shoal.cli.topology.key_counts import KeyCounts
from shoal.cli.topology.views import LiveNode, Topology, primary_ids
from shoal.cluster.slot_sets import ALL_SLOTS, bits_of, slots_of


@dataclass(frozen=True, slots=True)
class SlotFacts:
    """What the primaries report about one slot. Nodes are ids.

    `migrating` maps a source to its target, and `importing` a target to its source. `keys` has the key count
    of each node that holds any. `lost` is the migration's target if it is unreachable and has no successor.
    `database_holders` is None unless this is the home slot of a whole database.
    """

    slot: int
    claimants: tuple[str, ...] = ()
    migrating: Mapping[str, str] = field(default_factory=dict)
    importing: Mapping[str, str] = field(default_factory=dict)
    keys: Mapping[str, int] = field(default_factory=dict)
    lost: str | None = None
    database_holders: tuple[str, ...] | None = None

    @property
    def marked(self) -> set[str]:
        return {*self.migrating, *self.importing}

    @property
    def stray_holders(self) -> tuple[str, ...]:
        """The nodes that have stray keys."""
        if len(self.claimants) != 1 or self.claimants[0] in self.migrating:
            return ()
        return tuple(node for node in self.keys if node not in self.claimants)

    @property
    def is_healthy(self) -> bool:
        return len(self.claimants) == 1 and not self.marked and set(self.keys) <= set(self.claimants)


@dataclass(frozen=True, slots=True)
class Repair:
    """The repair of one slot. Nodes are ids.

    - `move_from` owns the slot and migrates it to `owner`, as in a reshard.
    - With `claim`, `owner` takes the slot regardless of any node's view.
    - `yielding` nodes send their keys to `owner` and drop their claims.
    - `close` lists the other nodes with a mark to remove.
    - `lost` is unreachable and may have the only copy of some keys.
    - `rivals` have keys of the slot's whole database too, and would lose them.
    - With `is_unused`, no primary claims the slot or has keys of it.
    - `stray_holders` have stray keys. With `discards`, they delete these instead of sending them.
    """

    slot: int
    problem: str
    owner: str
    move_from: str | None = None
    claim: bool = False
    yielding: tuple[str, ...] = ()
    close: tuple[str, ...] = ()
    lost: str | None = None
    rivals: tuple[str, ...] = ()
    is_unused: bool = field(default=False, compare=False)
    stray_holders: tuple[str, ...] = ()
    discards: bool = False

    @property
    def needs_consent(self) -> bool:
        return self.claim or self.discards

    @property
    def shape(self) -> tuple[object, ...]:
        """A key for grouping slots that get the same repair."""
        return tuple(getattr(self, each.name) for each in fields(self) if each.name != "slot")


def collect_facts(
    view: Topology, counts: KeyCounts, successors: Mapping[str, str] | None = None
) -> list[SlotFacts]:
    """The facts about each slot that was counted. A node that was replaced counts as its successor."""
    owners = view.owners(among=bits_of(counts))
    successors = successors or {}
    unreachable = {lost.entry.id for lost in view.unreachable} - successors.keys()
    migrating: dict[int, dict[str, str]] = {}
    importing: dict[int, dict[str, str]] = {}
    for node in view.primaries:
        for marks, by_slot in ((node.entry.migrating, migrating), (node.entry.importing, importing)):
            for slot, peer in marks:
                by_slot.setdefault(slot, {})[node.id] = successors.get(peer, peer)
    held = {node.id: keys_by_home_slot(node) for node in view.primaries}
    uncounted = {node.id for node in view.primaries if not node.has_key_count}
    holders = {}
    for slot in databases_in_slots(view, counts).values():
        may_hold = uncounted.intersection(owners.get(slot, ()))
        holders[slot] = tuple(node for node in held if held[node][slot] or node in may_hold)
    return [
        SlotFacts(
            slot,
            owners.get(slot, ()),
            migrating.get(slot, {}),
            importing.get(slot, {}),
            counts[slot],
            next((peer for peer in migrating.get(slot, {}).values() if peer in unreachable), None),
            holders.get(slot),
        )
        for slot in sorted(counts)
    ]


def suspect_slots(view: Topology) -> list[int]:
    """Return the slots that are open or do not have exactly one owner."""
    marked = {slot for node in view.primaries for slot, _ in (*node.entry.migrating, *node.entry.importing)}
    return list(slots_of(bits_of(marked) | view.contested_bits | (ALL_SLOTS & ~view.claimed_bits)))


def plan_repairs(
    view: Topology, facts: Iterable[SlotFacts], *, discard_strays: bool = False, durable_replicas: int = 0
) -> list[Repair]:
    """Plan a repair for each broken slot, in the order of `facts`."""
    broken = [each for each in facts if not each.is_healthy]
    epochs = {node.id: node.entry.config_epoch for node in view.primaries}
    ownerless = [each.slot for each in broken if not (each.claimants or each.keys or each.database_holders)]
    receivers = _receivers(view, durable_replicas)
    spread = spread_slots(ownerless, {node.id: node.slot_count for node in receivers})
    repairs = []
    for each in broken:
        if discard_strays and each.stray_holders:
            repairs.append(_plan_discard(each))
        else:
            repairs.append(plan_repair(each, epochs, spread.get(each.slot)))
    return repairs


def _plan_discard(facts: SlotFacts) -> Repair:
    """Leave the slot with its owner, and delete its stray keys."""
    (owner,) = facts.claimants
    holders = facts.stray_holders
    return Repair(
        facts.slot,
        describe_problem(facts),
        owner,
        yielding=holders,
        close=tuple(sorted(facts.marked.difference(holders))),
        stray_holders=holders,
        discards=True,
    )


def _receivers(view: Topology, durable_replicas: int) -> list[LiveNode]:
    """Return the primaries that may get unowned, empty slots.

    With a layout, that includes only one spare for each missing shard. The others become replicas.
    Without one, a primary that lacks its `durable_replicas` could not serve them, so it is the last resort.
    """
    shards = view.nodes[0].cluster_info.get("cluster_layout", "").partition(" ")[0][:5]
    if not shards.isdecimal():
        able = [node for node in view.primaries if len(view.replicas_of(node.id)) >= durable_replicas]
        return able or view.primaries
    owners = [node for node in view.primaries if node.slot_count]
    spares = sorted((node for node in view.primaries if not node.slot_count), key=lambda node: -node.keys)
    return owners + spares[: max(int(shards) - len(owners), 0)]


def plan_repair(facts: SlotFacts, epochs: Mapping[str, int], spare_owner: str | None) -> Repair:
    """Plan one repair. `epochs` has the primaries' config epochs. `spare_owner` gets an unused slot."""
    problem = describe_problem(facts)
    move = _interrupted_move(facts)
    if move is not None:
        source, target = move
        others = tuple(node for node in facts.keys if node not in move)
        close = tuple(sorted(facts.marked - {source, target, *others}))
        return Repair(facts.slot, problem, target, move_from=source, yielding=others, close=close)
    candidates = dict.fromkeys((*facts.claimants, *facts.keys))
    eligible = _eligible_owners(facts)
    if not (candidates or eligible) and spare_owner is None:
        raise CliError(f"slot {facts.slot} has no owner, and there is no primary to give it to")
    owner = max(
        eligible or candidates,
        key=lambda node: (facts.keys.get(node, 0), node in facts.claimants, epochs.get(node, 0)),
        default=spare_owner,
    )
    assert owner is not None
    donors = tuple(node for node in candidates if node != owner)
    # A sole owner migrates the slot as in a reshard, so that clients find every key meanwhile.
    is_migrated = len(facts.claimants) == 1 and facts.claimants[0] in donors
    yielding = tuple(node for node in donors if not is_migrated or node not in facts.claimants)
    return Repair(
        facts.slot,
        problem,
        owner,
        move_from=facts.claimants[0] if is_migrated else None,
        claim=not is_migrated and facts.claimants != (owner,),
        yielding=yielding,
        close=tuple(sorted(facts.marked - {*donors, *([owner] if is_migrated else [])})),
        lost=facts.lost,
        rivals=tuple(node for node in eligible if node != owner and node in (facts.database_holders or ())),
        is_unused=not (candidates or eligible),
        stray_holders=facts.stray_holders,
    )


def _eligible_owners(facts: SlotFacts) -> tuple[str, ...]:
    """Return the nodes that may own a whole database's home slot. Empty if any node may."""
    if facts.database_holders is None:
        return ()
    if not facts.claimants:
        return facts.database_holders
    return tuple(node for node in facts.claimants if node in facts.database_holders) or facts.claimants


def find_uninformed(view: Topology, repair: Repair) -> str | None:
    """Find a yielding node that does not know the new owner as a primary.

    This happens when a primary is partitioned from its peers but not from us, and its replica has taken over.
    It would give up its slots but refuse to mark them as importing, leaving its keys unreachable.
    """
    for node in repair.yielding:
        if repair.owner not in primary_ids(view.find(node).view):
            return node
    return None


def _interrupted_move(facts: SlotFacts) -> tuple[str, str] | None:
    """Return the source and target of an interrupted move, if the sole owner has the slot migrating.

    The target is the node in the owner's mark, if that node is importing the slot or has keys of it.
    Otherwise it is the only importing node.
    """
    if len(facts.claimants) != 1 or facts.claimants[0] not in facts.migrating:
        return None
    source = facts.claimants[0]
    target = facts.migrating[source]
    arrived = {*facts.importing, *facts.keys}
    if target not in arrived and len(facts.importing) == 1:
        (target,) = facts.importing
    return (source, target) if target in arrived and target != source else None


def spread_slots(slots: Sequence[int], sizes: Mapping[str, int]) -> dict[int, str]:
    """Distribute unowned, empty slots so that the nodes' slot counts become as even as possible."""
    if not sizes:
        return {}
    given: Counter[str] = Counter()
    for _ in slots:
        given[min(sizes, key=lambda node: sizes[node] + given[node])] += 1
    receivers = (node for node in sizes for _ in range(given[node]))
    return dict(zip(slots, receivers, strict=True))


def describe_problem(facts: SlotFacts) -> str:
    """Describe what is wrong with a slot, without naming nodes."""
    if not facts.claimants:
        nodes = len({*facts.keys, *(facts.database_holders or ())})
        holders = {0: "and no keys", 1: "but keys on one node"}.get(nodes, f"but keys on {nodes} nodes")
        problem = f"no owner {holders}"
    elif len(facts.claimants) > 1:
        problem = f"{len(facts.claimants)} owners"
    elif set(facts.keys) - set(facts.claimants) - facts.marked:
        problem = "keys outside its owner"
    else:
        problem = "open"
    if facts.migrating and facts.importing:
        return f"{problem}, marked as migrating and as importing"
    if facts.marked:
        return f"{problem}, marked only as {'migrating' if facts.migrating else 'importing'}"
    return problem


def mistaken_views(view: Topology) -> dict[str, dict[int, str]]:
    """For each primary, map the slots whose sole owner it has wrong to the real owner."""
    contested = view.contested_bits
    owned = {node.id: node.entry.slot_bits & ~contested for node in view.primaries}
    mistakes: dict[str, dict[int, str]] = {}
    for node in view.primaries:
        believed = {entry.id: entry.slot_bits for entry in node.view}
        wrong = {
            slot: owner for owner, bits in owned.items() for slot in slots_of(bits & ~believed.get(owner, 0))
        }
        if wrong:
            mistakes[node.id] = wrong
    return mistakes
