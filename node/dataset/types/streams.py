"""A stream: entries in the order of their ids, and the groups that read it.

Entries are in nodes (`stream_node_loops.py`), found by their first id in O(log n). Appending fills the last
node; trimming drops whole nodes from the front. Copies share each node until one of them changes it.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import pairwise
from typing import TYPE_CHECKING, NamedTuple

from shoal.node.dataset.structures.invariants import ensure
from shoal.node.dataset.types.stream_ids import MAX_ID
from shoal.node.dataset.types.stream_nodes import Entry as Entry
from shoal.node.dataset.types.stream_producers import DEFAULT_LIMITS
from shoal.node.implementation import IS_COMPILED

if IS_COMPILED and not TYPE_CHECKING:
    from shoal.node.dataset.native.stream_loops import StreamEntries
else:
    from shoal.node.dataset.types.stream_loops import StreamEntries

NODES_PER_PIECE = 64
_ENTRIES_PER_READ = 16


class Trim(NamedTuple):
    """What to drop from the front: all beyond `max_length` entries, or all ids below `min_id`.

    `approximate` drops whole nodes only, and none that would bring the number above `limit` (0: no limit).
    """

    max_length: int | None = None
    min_id: int = 0
    approximate: bool = False
    limit: int = 0


class Stream(StreamEntries):
    """A stream. Unlike other containers, it is not deleted when it becomes empty."""

    __slots__ = ()

    @property
    def has_newer_state(self) -> bool:
        """Whether only the RDB format of Redis 8.8 can store the stream.

        It is so with remembered messages or changed limits of idempotent producers, or with entries that
        XNACK has released. The producers' counters are ignored, so that a stream can return to the older
        format.
        """
        producers = self.producers
        if producers and (producers.tracked or (producers.duration, producers.max_size) != DEFAULT_LIMITS):
            return True
        return bool(self.groups) and any(group.released for group in self.groups.values())

    def trim(self, trim: Trim) -> int:
        """Drop entries from the front and return how many. Takes O(1) per affected node."""
        return self.drop_front(*trim)

    def trim_each(self, trim: Trim, *, only_acknowledged: bool) -> list[int]:
        """Trim entry by entry, for the options DELREF and ACKED, and return the deleted ids.

        With `only_acknowledged`, an entry stays until all groups have read and acknowledged it. An
        approximate trim differs from an exact one only by its limit.
        """
        return self.delete_each(trim.max_length, trim.min_id, trim.limit, only_acknowledged)

    # --- reading -----------------------------------------------------------------------------------

    def read(self, start: int, end: int = MAX_ID, count: int | None = None) -> list[Entry]:
        """Up to `count` entries with ids from `start` to `end`, both included. O(log n) for the first."""
        found: list[Entry] = []
        left = self.length if count is None else count
        nodes = self.nodes
        if (node := nodes.at_or_before(start)) is None:
            node = nodes.first()
        while node is not None and left > 0 and node.first_id <= end:
            first = node.position(start)
            stop = len(node.offsets) if node.last_id <= end else node.position(end + 1)
            if stop - first >= left:
                return found + node.entries(first, first + left)
            if stop > first:
                found += node.entries(first, stop)
                left -= stop - first
            node = nodes.after(node.first_id)
        return found

    def read_backwards(self, start: int, end: int = MAX_ID, count: int | None = None) -> list[Entry]:
        """Like `read`, but the greatest id first."""
        found: list[Entry] = []
        wanted = self.length if count is None else count
        node = self.nodes.at_or_before(end)
        while node is not None and wanted > len(found) and node.last_id >= start:
            first = node.position(start)
            stop = node.position(end + 1)
            found += reversed(node.entries(max(first, stop - wanted + len(found)), stop))
            node = self.nodes.at_or_before(node.first_id - 1)
        return found

    def entries(self, start: int = 0, end: int = MAX_ID) -> Iterator[Entry]:
        """Like `read`, but decodes them as they are needed."""
        while found := self.read(start, end, _ENTRIES_PER_READ):
            yield from found
            start = found[-1][0] + 1

    # --- the whole stream --------------------------------------------------------------------------

    def check(self) -> None:
        """Raise InvariantError unless nodes, counts and groups are in order."""
        self.nodes.check()
        nodes = [node for _, node in self.nodes.pairs()]
        ensure([node.first_id for node in nodes] == list(self.nodes), "nodes are known by their first ids")
        in_order = all(one.last_id < other.first_id for one, other in pairwise(nodes))
        ensure(in_order, "each node begins behind the end of the one before")
        ensure(sum(map(len, nodes)) == self.length, "the length is the number of entries")
        ensure(self.top_id <= self.last_id, "no entry has a greater id than the last one given")
        is_last = self.filler is None or self.filler.node is nodes[-1]
        ensure(is_last, "entries are added to the last node")
        for node in nodes:
            node.check()
        counted = sum(node.memory_bytes for node in nodes[:-1])
        ensure(self._earlier_bytes == counted, "the bytes of the nodes are counted")
        self.groups.check()
        if self.producers is not None:
            self.producers.check()

    def pieces(self) -> list[object]:
        """Return the parts of the stream, so that a deleted one can be freed in steps."""
        nodes = [node for _, chunk in self.nodes.chunks for node in chunk]
        batches = (nodes[start : start + NODES_PER_PIECE] for start in range(0, len(nodes), NODES_PER_PIECE))
        producers = () if self.producers is None else self.producers.pieces()
        return [*batches, *producers, *(group.pieces for group in self.groups.values())]

    def copied(self) -> Stream:
        """Return an independent copy."""
        other = Stream()
        other.length = self.length
        other.last_id = self.last_id
        other.max_deleted_id = self.max_deleted_id
        other.entries_added = self.entries_added
        other.radix_nodes = self.radix_nodes
        other._earlier_bytes = self._earlier_bytes
        other.nodes = self.nodes.copy()
        # With new tokens, neither stream owns the nodes. The filler would write to a shared one.
        self._token = object()
        other._token = object()
        self.filler = None
        other.producers = None if self.producers is None else self.producers.copy()
        for name, group in self.groups.items():
            other.groups[name] = group.copy()
        return other
