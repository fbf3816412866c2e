"""Decide which slots `shoal restore` takes from which snapshot, and in which order.

How it arises: a slot's keys can be in several snapshots, because of a migration or a failover. The header of
a snapshot names the migrations at the time of the save, but not how they ended.
Why it matters: what the header calls a partial copy may be the only one.
The rule: a copy is left out only if nodes.json names another snapshot as the owner of its slot. Everything
else is restored, and of two values the more reliable one wins.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from enum import IntEnum
from functools import reduce
from operator import or_
from pathlib import Path
from typing import NamedTuple

from shoal.cli.backup_files import Snapshot
from shoal.cluster.slot_sets import ALL_SLOTS
from shoal.cluster.state.handoff_state import PAUSED_ON_SOURCE, Handoff, Stage


class Rank(IntEnum):
    """What a slot's keys were to the node that saved them. The most reliable comes first."""

    SERVED = 0
    SHADOWED = 1
    """In a slot that another node owns, or on a primary that had not learned of its successor yet."""
    PAUSED = 2
    """Complete, but the target of a migration may have served the slot since."""
    HIDDEN = 3
    """The copy of a migration that was still arriving, or was being deleted."""


class Contents(NamedTuple):
    """What a snapshot holds. A database above 0 counts for its home slot."""

    occupied: int
    handoffs: Sequence[Handoff]
    tombstones: Sequence[bytes] = ()
    """The keys in doubt that it lacks. Another snapshot may have an outdated copy of them."""
    withheld: Sequence[Handoff] = ()
    """Those of `handoffs` whose keys the node was writing into a kept copy."""

    @property
    def doubted(self) -> int:
        """The slots with hidden keys that their owner may lack."""
        return self.occupied & _union(each.slots for each in self.withheld)

    def copies(self, rank: Rank) -> int:
        """The slots for which the header gives this rank or a worse one."""
        return _union(each.slots for each in self.handoffs if _rank_of(each.stage) >= rank)


class Part(NamedTuple):
    """A slot set to restore from one snapshot."""

    snapshot: Snapshot
    slots: int
    rank: Rank


class Plan(NamedTuple):
    parts: list[Part]
    """In the order of the restore."""
    overlap: int
    """The slots that have keys in several parts."""
    tombstones: frozenset[bytes]

    def slots_from(self, path: Path) -> int:
        """Return the slots that are restored from this snapshot."""
        return _union(part.slots for part in self.parts if part.snapshot.path == path)


def plan_restore(
    snapshots: Sequence[Snapshot], contents: Mapping[Path, Contents], *, last_wins: bool
) -> Plan:
    """Split the snapshots into parts. `last_wins` says that a later part overwrites an earlier one."""
    parts = [part for snapshot in snapshots for part in _split(snapshot, snapshots, contents)]
    parts.sort(key=lambda part: -part.rank if last_wins else part.rank)
    seen = 0
    overlap = 0
    for part in parts:
        occupied = part.slots & contents[part.snapshot.path].occupied
        overlap |= seen & occupied
        seen |= occupied
    tombstones = frozenset(key for each in contents.values() for key in each.tombstones)
    return Plan(parts, overlap, tombstones)


def _split(
    snapshot: Snapshot, snapshots: Sequence[Snapshot], contents: Mapping[Path, Contents]
) -> list[Part]:
    """Return a snapshot's parts. The served one may lack keys, because it also brings the definitions."""
    own = contents[snapshot.path]
    others = [other for other in snapshots if other is not snapshot]
    lost = snapshot.owned & _union(other.owned for other in others if other.epoch > snapshot.epoch)
    stray = own.occupied & owned_slots(others) & ~snapshot.owned
    shadowed = (snapshot.importing | lost | stray) & ~own.copies(Rank.PAUSED)

    def superseded(rank: Rank) -> int:
        return _union(other.owned & ~contents[other.path].copies(rank) for other in others)

    lesser = {
        Rank.SHADOWED: shadowed,
        Rank.PAUSED: own.copies(Rank.PAUSED) & ~own.copies(Rank.HIDDEN) & ~superseded(Rank.PAUSED),
        Rank.HIDDEN: own.copies(Rank.HIDDEN) & ~superseded(Rank.HIDDEN),
    }
    parts = [Part(snapshot, ALL_SLOTS & ~shadowed & ~own.copies(Rank.PAUSED), Rank.SERVED)]
    for rank, slots in lesser.items():
        if slots & own.occupied:
            parts.append(Part(snapshot, slots & own.occupied, rank))
    return parts


def owned_slots(snapshots: Iterable[Snapshot]) -> int:
    """The slots for which nodes.json names an owner. There are none without that file."""
    return _union(snapshot.owned for snapshot in snapshots)


def migrating_slots(snapshots: Iterable[Snapshot]) -> int:
    """The slots that their owner was moving key by key, according to nodes.json."""
    return _union(snapshot.migrating for snapshot in snapshots)


def _rank_of(stage: Stage) -> Rank:
    if stage is Stage.ACCEPTED:
        return Rank.SERVED
    return Rank.PAUSED if stage in PAUSED_ON_SOURCE else Rank.HIDDEN


def _union(slot_sets: Iterable[int]) -> int:
    return reduce(or_, slot_sets, 0)
