"""The largest shards, slots, keys and prefixes. These records are also the JSON. No I/O.

Sizes are in bytes. Names come from users, so a view must escape them.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from heapq import nlargest

from shoal.cli.console.output import text_of
from shoal.cli.sizes.prefixes import levels_of
from shoal.cli.sizes.tally import ROWS, Estimate, largest_of
from shoal.cli.topology.views import LiveNode
from shoal.cluster.slots import home_slot, key_slot

_NESTED_SHARE = 0.05
_NAME_BYTES = 1024


@dataclass(frozen=True, slots=True)
class ShardSize:
    node: str
    bytes: int
    keys: int


@dataclass(frozen=True, slots=True)
class SlotSize:
    slot: int
    node: str
    bytes: int
    keys: int


@dataclass(frozen=True, slots=True)
class KeySize:
    key: str
    database: int
    slot: int | None
    node: str
    bytes: int


@dataclass(frozen=True, slots=True)
class PrefixSize:
    """`depth` is 1 unless the row is a part of an earlier one. The empty prefix has the keys without any."""

    prefix: str
    database: int
    depth: int
    bytes: int
    keys: int


@dataclass(frozen=True, slots=True)
class Sizes:
    total_bytes: int
    total_keys: int
    measured_keys: int
    is_sampled: bool
    """Whether the prefixes, at least, are estimates."""
    has_exact_slots: bool
    """Whether the sizes of shards and slots are no estimates: the nodes report them, or all was measured."""
    shards: list[ShardSize]
    slots: list[SlotSize]
    keys: list[KeySize]
    prefixes: list[PrefixSize]
    gaps: list[str]
    """What could not be measured, and why."""


@dataclass(slots=True)
class NodeSizes:
    """What was measured on one node."""

    node: LiveNode
    has_slots: bool
    databases: dict[int, Estimate] = field(default_factory=dict)
    reported: Mapping[int, int] | None = None
    """Each slot's bytes in all databases, if the node tells."""
    gaps: list[str] = field(default_factory=list)

    def slot_of(self, database: int, key: bytes) -> int | None:
        if not self.has_slots:
            return None
        return home_slot(database) if database and self.node.has_whole_databases else key_slot(key)

    def slots(self) -> Iterator[SlotSize]:
        keys = Counter[int]()
        sizes = Counter[int]()
        for estimate in self.databases.values():
            keys.update(estimate.slot_keys)
            sizes.update({slot: round(size) for slot, size in estimate.slot_sizes.items()})
        address = str(self.node.address)
        for slot, size in (sizes if self.reported is None else self.reported).items():
            if size:
                yield SlotSize(slot, address, size, keys[slot])

    def shard(self) -> ShardSize:
        estimates = self.databases.values()
        size = sum(each.size for each in estimates) if self.reported is None else sum(self.reported.values())
        keys = sum(sum(each.slot_keys.values()) or each.keys for each in estimates)
        return ShardSize(str(self.node.address), round(size), round(keys))

    def largest_keys(self) -> Iterator[KeySize]:
        for database, estimate in self.databases.items():
            for size, key in largest_of(nlargest(2 * ROWS, estimate.largest)):
                name = text_of(key[:_NAME_BYTES])
                yield KeySize(name, database, self.slot_of(database, key), str(self.node.address), size)


def rank(nodes: Sequence[NodeSizes], gaps: Sequence[str] = ()) -> Sizes:
    measured = [each for each in nodes if each.databases or not each.gaps]
    shards = sorted((each.shard() for each in measured), key=lambda row: -row.bytes)
    estimates = [estimate for each in measured for estimate in each.databases.values()]
    return Sizes(
        total_bytes=sum(row.bytes for row in shards),
        total_keys=sum(row.keys for row in shards),
        measured_keys=sum(each.measured_keys for each in estimates),
        is_sampled=not all(each.is_complete and not each.is_thinned for each in estimates),
        has_exact_slots=all(
            each.reported is not None or all(estimate.is_complete for estimate in each.databases.values())
            for each in measured
        ),
        shards=shards,
        slots=nlargest(ROWS, (row for each in measured for row in each.slots()), key=lambda row: row.bytes),
        keys=nlargest(
            ROWS, (row for each in measured for row in each.largest_keys()), key=lambda row: row.bytes
        ),
        prefixes=_rank_prefixes(measured),
        gaps=[*gaps, *(gap for each in nodes for gap in each.gaps)],
    )


def _rank_prefixes(nodes: Sequence[NodeSizes]) -> list[PrefixSize]:
    """Return the largest prefixes of the first level, each followed by its parts with over 5% of all."""
    sizes: dict[tuple[int, tuple[bytes, ...]], float] = {}
    keys: dict[tuple[int, tuple[bytes, ...]], float] = {}
    for database, estimate in (pair for node in nodes for pair in node.databases.items()):
        for prefix, size in estimate.prefix_sizes.items():
            levels = tuple(levels_of(prefix))
            for depth in range(len(levels)):
                group = database, levels[: depth + 1]
                sizes[group] = sizes.get(group, 0) + size
                keys[group] = keys.get(group, 0) + estimate.prefix_keys[prefix]
    widest = [(database, levels) for database, levels in sizes if len(levels) == 1]
    least = _NESTED_SHARE * sum(map(sizes.__getitem__, widest))
    large = sorted((group for group, size in sizes.items() if size >= least), key=lambda each: -sizes[each])

    def with_parts(database: int, levels: tuple[bytes, ...]) -> Iterator[PrefixSize]:
        group = database, levels
        yield PrefixSize(text_of(levels[-1]), database, len(levels), round(sizes[group]), round(keys[group]))
        for part in large:
            if (part[0], part[1][:-1]) == group:
                yield from with_parts(*part)

    return [row for group in nlargest(ROWS, widest, key=sizes.__getitem__) for row in with_parts(*group)]
