"""Decide which slots `shoal restore` takes from which snapshot, and in which order.

How it arises: a slot's keys can be in several snapshots, because of a migration or a failover.
Why it matters: a copy that no client could read may have keys that were deleted, or a part of a value.
The rule: a slot comes from the node that nodes.json names as its owner, and from the node to which that was
moving it key by key. Only if the owner's file marks the slot as not served do the other files count.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from functools import reduce
from operator import or_
from pathlib import Path
from typing import NamedTuple

from shoal.cli.backup_files import Snapshot
from shoal.cluster.slot_sets import ALL_SLOTS


class Contents(NamedTuple):
    """What a snapshot holds. A database above 0 counts for its home slot."""

    occupied: int
    unserved: int = 0
    """The slots that it marks as not served."""
    tombstones: Sequence[bytes] = ()
    """The keys in doubt that it lacks. Another snapshot may have an outdated copy of them."""
    databases: int = 0
    """The home slots of its databases above 0."""


class Part(NamedTuple):
    """A slot set to restore from one snapshot."""

    snapshot: Snapshot
    slots: int


class Plan(NamedTuple):
    parts: list[Part]
    """In the order of the restore."""
    overlap: int
    """The slots that have keys in several parts."""
    tombstones: frozenset[bytes]
    missing: int
    """The slots that their owner's file marks as not served, and of which no other file has keys."""

    def slots_from(self, path: Path) -> int:
        """Return the slots that are restored from this snapshot."""
        return _union(part.slots for part in self.parts if part.snapshot.path == path)


def plan_restore(
    snapshots: Sequence[Snapshot], contents: Mapping[Path, Contents], *, last_wins: bool
) -> Plan:
    """Split the snapshots into parts. `last_wins` says that a later part overwrites an earlier one."""
    own_parts = []
    guest_parts = []
    lacking = _union(each.owned & contents[each.path].unserved for each in snapshots)
    for snapshot in snapshots:
        content = contents[snapshot.path]
        served = ALL_SLOTS & ~content.unserved
        foreign = _foreign_slots(snapshot, snapshots)
        # This part may lack keys, because it also brings the definitions.
        own_parts.append(Part(snapshot, served & ~foreign))
        arriving = snapshot.importing & _union(each.migrating for each in snapshots)
        # Valkey spreads every database over all shards, so a database away from its home slot is normal.
        if slots := served & foreign & content.occupied & (arriving | lacking | content.databases):
            guest_parts.append(Part(snapshot, slots))
    parts = guest_parts + own_parts if last_wins else own_parts + guest_parts
    seen = 0
    overlap = 0
    for part in parts:
        occupied = part.slots & contents[part.snapshot.path].occupied
        overlap |= seen & occupied
        seen |= occupied
    tombstones = frozenset(key for each in contents.values() for key in each.tombstones)
    return Plan(parts, overlap, tombstones, missing=lacking & ~seen)


def _foreign_slots(snapshot: Snapshot, snapshots: Sequence[Snapshot]) -> int:
    """Return the slots of the other nodes. If two claim a slot, the greater epoch wins it."""
    others = [other for other in snapshots if other is not snapshot]
    lost = _union(other.owned for other in others if other.epoch > snapshot.epoch)
    return owned_slots(others) & ~snapshot.owned | lost


def owned_slots(snapshots: Iterable[Snapshot]) -> int:
    """The slots for which nodes.json names an owner. There are none without that file."""
    return _union(snapshot.owned for snapshot in snapshots)


def _union(slot_sets: Iterable[int]) -> int:
    return reduce(or_, slot_sets, 0)
