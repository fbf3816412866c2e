"""The fencing table: what a node must know before it leads a durable shard or claims migrated slots.

It is a state-based CRDT: each part only grows, so copies converge in whatever order they are merged.
voters/fencing.py replicates it to a quorum of the voters.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from functools import cached_property, lru_cache
from types import MappingProxyType
from typing import NamedTuple

from shoal.cluster.slot_sets import ALL_SLOTS, without
from shoal.cluster.state.handoff_state import format_ranges, parse_ranges
from shoal.cluster.state.markers import (
    NO_POSITION,
    NO_TERM,
    Position,
    Term,
    format_ids,
    parse_id,
    parse_ids,
    parse_number,
    parse_term,
)
from shoal.cluster.state.voter_list import FIRST_LIST, Ballot, VoterList, parse_voter_list

MODULE_ID = int.from_bytes(b"ShoalRec")
CACHED_MIGRATIONS = 1024
"""Each save and each packet has all migrations, and at most a few are new."""
CACHED_ENTRIES = 512
"""Likewise for the shards."""
CACHED_COPIES = 4
"""While a change spreads, the peers send only a few different copies."""


class ShardEntry(NamedTuple):
    """What fences the stale nodes of one durable shard."""

    term: Term = NO_TERM
    """The greatest term in which a node has tried to lead the shard."""
    position: Position = NO_POSITION
    """Where in the replication stream a term last began or the members changed. Nodes behind are fenced."""
    members: frozenset[str] = frozenset()
    """The IDs of the shard's members at that position, except any that have left the shard since."""

    def merge(self, other: ShardEntry) -> ShardEntry:
        """Keep the greater term and position. At equal positions, a member's removal wins."""
        position = max(self.position, other.position)
        members = (each.members for each in (self, other) if each.position == position)
        return ShardEntry(max(self.term, other.term), position, frozenset.intersection(*members))

    def includes(self, other: ShardEntry) -> bool:
        """Whether merging `other` would change nothing."""
        if other.term > self.term or other.position > self.position:
            return False
        return other.position < self.position or self.members <= other.members


class MigrationEntry(NamedTuple):
    """The latest migration of some slots. It fences the earlier ones."""

    epoch: int
    """The epoch of the migration's handoff."""
    target_epoch: int
    """The target's config epoch, which tells a primary from its successor."""
    source_shard: str
    """The ID of the source's shard. Empty after compaction, and after a migration key by key."""
    slots: int
    """The slots, as a bit set."""


def floor_at(epoch: int) -> MigrationEntry:
    """Return one entry for all slots, which replaces those with a smaller epoch. See voters/compaction.py."""
    return MigrationEntry(epoch, 0, "", ALL_SLOTS)


class Watermark(NamedTuple):
    """A node's promise that it has no open handoff below `epoch`, and will begin none."""

    epoch: int
    membership: str
    """A digest of the nodes that it knew then, and of their primaries."""

    def encode(self) -> bytes:
        return f"{self.epoch} {self.membership}".encode()

    @classmethod
    def decode(cls, payload: bytes) -> Watermark:
        """Parse a report. Raises ValueError. Later versions may add parts."""
        epoch, membership = _parts(payload.decode(), " ", 2)
        return cls(parse_number(epoch), membership)


class _Migrations(tuple[MigrationEntry, ...]):
    """Migrations that are formatted only once, however often the rest of their table changes."""

    @cached_property
    def text(self) -> str:
        return ",".join(map(_format_migration, self))


class FencingTable(NamedTuple):
    """A copy of the fencing table, or an update that has only the parts to be merged into one."""

    shards: Mapping[str, ShardEntry] = MappingProxyType({})
    """The entries of the durable shards, by shard ID."""
    migrations: tuple[MigrationEntry, ...] = ()
    """The latest migrations, newest first. A slot is in at most one."""
    epoch: int = 0
    """The greatest current epoch in which a node has asked to claim slots."""
    acceptors: VoterList = FIRST_LIST
    """The nodes of which a quorum must save each update. Here, an empty group means nobody."""
    ballot: Ballot = NO_TERM
    """The greatest known ballot for a change of `acceptors`."""

    @property
    def has_started(self) -> bool:
        """Whether all nodes have saved the first acceptors. Until then, those do not count."""
        return bool(self.acceptors.groups[0])

    @property
    def floor_epoch(self) -> int:
        """The epoch below which compaction has fenced all handoffs, or 0."""
        if sum(migration.slots for migration in self.migrations) != ALL_SLOTS:
            return 0
        oldest = min(self.migrations)
        return 0 if oldest.source_shard else oldest.epoch

    def entry(self, shard: str) -> ShardEntry:
        return self.shards.get(shard, _NO_ENTRY)

    def merge(self, other: FencingTable) -> FencingTable:
        """Return the table that has the newer value of each part. Unchanged parts keep their identity."""
        changed = {
            shard: self.entry(shard).merge(entry)
            for shard, entry in other.shards.items()
            if entry != self.entry(shard)
        }
        return FencingTable(
            shards={**self.shards, **changed} if changed else self.shards,
            migrations=self._merge_migrations(other.migrations),
            epoch=max(self.epoch, other.epoch),
            acceptors=other.acceptors if other.acceptors.version > self.acceptors.version else self.acceptors,
            ballot=max(self.ballot, other.ballot),
        )

    def includes(self, other: FencingTable) -> bool:
        """Whether `other` has nothing newer than this table."""
        if other.epoch > self.epoch or other.ballot > self.ballot:
            return False
        if other.acceptors.version > self.acceptors.version:
            return False
        for shard, entry in other.shards.items():
            if not self.entry(shard).includes(entry):
                return False
        return self._merge_migrations(other.migrations) == self.migrations

    def _merge_migrations(self, migrations: tuple[MigrationEntry, ...]) -> tuple[MigrationEntry, ...]:
        is_known = (
            migrations[0] in self.migrations if len(migrations) == 1 else migrations in ((), self.migrations)
        )
        return self.migrations if is_known else _latest((*self.migrations, *migrations))

    def __str__(self) -> str:
        """Format the table. The ballot's node ID comes last, so that a truncated text is invalid."""
        shards = ",".join(map(_format_entry, sorted(self.shards.items())))
        migrations = (
            self.migrations if isinstance(self.migrations, _Migrations) else _Migrations(self.migrations)
        )
        return f"{shards};{migrations.text};{self.epoch};{self.acceptors};{self.ballot}"

    def encode(self) -> bytes:
        return str(self).encode()


_NO_ENTRY = ShardEntry()
EMPTY_TABLE = FencingTable()


def _latest(migrations: Iterable[MigrationEntry]) -> tuple[MigrationEntry, ...]:
    """Keep only the greatest migration of each slot, and combine those that differ only in their slots."""
    kept: dict[tuple[int, int, str], int] = {}
    seen = 0
    for migration in sorted(migrations, reverse=True):
        kept[migration[:3]] = kept.get(migration[:3], 0) | without(migration.slots, seen)
        seen |= migration.slots
    return _Migrations(MigrationEntry(*key, slots) for key, slots in kept.items() if slots)


@lru_cache(CACHED_MIGRATIONS)
def _format_migration(migration: MigrationEntry) -> str:
    return "/".join(map(str, (*migration[:3], format_ranges(migration.slots))))


def parse_fencing_table(text: str) -> FencingTable:
    """Parse a table, ignoring parts that later versions may add. Raises ValueError."""
    shards, migrations, epoch, acceptors, ballot = _parts(text, ";", 5)
    return FencingTable(
        dict(map(_parse_entry, filter(None, shards.split(",")))),
        _parse_migrations(migrations),
        parse_number(epoch),
        parse_voter_list(acceptors),
        parse_term(ballot),
    )


def _parts(text: str, separator: str, count: int) -> list[str]:
    if len(parts := text.split(separator)) < count:
        raise ValueError("a part is missing, so the file may be truncated")
    return parts[:count]


@lru_cache(CACHED_ENTRIES)
def _format_entry(item: tuple[str, ShardEntry]) -> str:
    shard, (term, position, members) = item
    return f"{shard}/{term}/{position[0]}/{position[1]}/{format_ids(members)}"


@lru_cache(CACHED_ENTRIES)
def _parse_entry(text: str) -> tuple[str, ShardEntry]:
    shard, term, marker_term, sequence, members = _parts(text, "/", 5)
    position = parse_term(marker_term), parse_number(sequence)
    return parse_id(shard), ShardEntry(
        parse_term(term), position, parse_ids(members) if members else frozenset()
    )


@lru_cache(CACHED_COPIES)
def _parse_migrations(text: str) -> tuple[MigrationEntry, ...]:
    return _latest(map(_parse_migration, filter(None, text.split(","))))


@lru_cache(CACHED_MIGRATIONS)
def _parse_migration(text: str) -> MigrationEntry:
    epoch, target_epoch, shard, slots = _parts(text, "/", 4)
    return MigrationEntry(
        parse_number(epoch), parse_number(target_epoch), shard and parse_id(shard), parse_ranges(slots)
    )
