"""A stream: entries in the order of their ids, and the groups that read it.

Entries are in nodes (`stream_nodes.py`), found by their first id in O(log n). Appending fills the last node;
trimming drops whole nodes from the front. Copies of a stream share each node until one of them changes it.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import pairwise
from typing import NamedTuple

from shoal.node.dataset.algorithms.numbers import as_int64
from shoal.node.dataset.structures.chunked_map import ChunkedMap
from shoal.node.dataset.structures.invariants import ensure
from shoal.node.dataset.types.stream_append import NodeFiller, NodeLimits, Pairs
from shoal.node.dataset.types.stream_groups import ConsumerGroup, Groups
from shoal.node.dataset.types.stream_ids import MAX_ID, next_id
from shoal.node.dataset.types.stream_nodes import Entry as Entry
from shoal.node.dataset.types.stream_nodes import StreamNode
from shoal.node.dataset.types.stream_radix_tree import EMPTY_TREE_NODES, nodes_of_key
from shoal.node.implementation import IS_COMPILED

NODES_PER_PIECE = 64
_ENTRIES_PER_READ = 16

_EMPTY_BYTES = 700 if IS_COMPILED else 1150
"""A stream with its map of nodes and its filler."""


class Trim(NamedTuple):
    """What to drop from the front: all beyond `max_length` entries, or all ids below `min_id`.

    `approximate` drops whole nodes only, and none that would bring the number above `limit` (0: no limit).
    """

    max_length: int | None = None
    min_id: int = 0
    approximate: bool = False
    limit: int = 0


class Stream:
    """A stream. Unlike other containers, it is not deleted when it becomes empty."""

    __slots__ = (
        "_earlier_bytes",
        "_token",
        "entries_added",
        "filler",
        "groups",
        "last_id",
        "length",
        "max_deleted_id",
        "nodes",
        "radix_nodes",
    )

    def __init__(self) -> None:
        self.length = 0
        self.last_id = 0
        """The greatest id ever given; the next one is greater."""
        self.max_deleted_id = 0
        """The greatest id deleted by XDEL."""
        self.entries_added = 0
        self.nodes: ChunkedMap[int, StreamNode] = ChunkedMap()
        """All nodes by their first ids."""
        self.radix_nodes = EMPTY_TREE_NODES
        """Nodes of the radix tree that Redis would keep them in, for XINFO."""
        self.filler: NodeFiller | None = None
        """Appends to the last node. Created on demand."""
        self.groups = Groups()
        self._earlier_bytes = 0
        """The memory of all nodes but the last, which is the only one that grows."""
        self._token: object = None
        """The `owner` of the nodes that no copy shares."""

    def __len__(self) -> int:
        return self.length

    def memory_bytes(self) -> int:
        return _EMPTY_BYTES + self._earlier_bytes + self._last_node_bytes() + self.groups.memory_bytes

    def _last_node_bytes(self) -> int:
        node = self.nodes.last()
        return 0 if node is None else node.memory_bytes

    # --- changing ----------------------------------------------------------------------------------

    def append(self, entry_id: int, pairs: Pairs, limits: NodeLimits) -> None:
        """Append an entry. Its id must be greater than `last_id`."""
        filler = self.filler
        if filler is None or filler.limits is not limits or not filler.add(entry_id, pairs):
            self._append_slow(entry_id, pairs, limits)
        self.length += 1
        self.entries_added += 1
        self.last_id = entry_id

    def append_next(self, now_ms: int, pairs: Pairs, limits: NodeLimits) -> bytes:
        """`append` with an automatic id, and return that id as text.

        The fast path handles the usual case, where the id is the last one plus 1.
        """
        filler = self.filler
        if filler is not None and filler.limits is limits and (text := filler.add_next(now_ms, pairs)):
            self.last_id = filler.node.last_id = self.last_id + 1
            self.length += 1
            self.entries_added += 1
            return text
        entry_id, text = next_id(self.last_id, now_ms)
        self.append(entry_id, pairs, limits)
        return text

    def _append_slow(self, entry_id: int, pairs: Pairs, limits: NodeLimits) -> None:
        """Append when the filler is missing, has outdated limits, or its node is full."""
        filler, last = self.filler, self.nodes.last()
        if last is not None and (filler is None or filler.limits is not limits):
            self.filler = filler = NodeFiller(self._unshared(last), limits)
            if filler.add(entry_id, pairs):
                return
        node = StreamNode(entry_id, pairs[::2])
        self.add_node(node)
        self.filler = NodeFiller(node, limits)
        self.filler.append(entry_id, pairs)

    def set_last_id(self, last_id: int) -> None:
        """Set the last id. It may be smaller than the ids of deleted entries."""
        self.last_id = last_id
        self.filler = None

    def delete(self, entry_id: int) -> bool:
        """Delete an entry. Returns False if it does not exist."""
        node = self.nodes.at_or_before(entry_id)
        if node is None:
            return False
        position = node.position(entry_id)
        if position == len(node) or node.id(position) != entry_id:
            return False
        if len(node) == 1:
            self._drop_node(node)
        else:
            self._unshared(node).delete(position, position + 1)
        self.length -= 1
        self.max_deleted_id = max(self.max_deleted_id, entry_id)
        return True

    def trim(self, trim: Trim) -> int:
        """Drop entries from the front and return how many. Takes O(1) per affected node."""
        before = self.length
        while trim.max_length is None or self.length > trim.max_length:
            node = self.nodes.first()
            if node is None or (trim.limit and before - self.length + len(node) > trim.limit):
                break
            if self._trims_whole(node, trim):
                self._drop_node(node)
                self.length -= len(node)
                continue
            if not trim.approximate:
                surplus = (
                    node.position(trim.min_id) if trim.max_length is None else self.length - trim.max_length
                )
                self._unshared(node).delete(0, surplus)
                self.length -= surplus
            break
        return before - self.length

    def trim_each(self, trim: Trim, *, only_acknowledged: bool) -> list[int]:
        """Trim entry by entry; returns the deleted ids. An approximate trim differs by its limit only."""
        last_id = trim.min_id - 1 if trim.max_length is None else MAX_ID
        if only_acknowledged:
            last_id = min([last_id, *(group.last_id for group in self.groups.values())])
        min_length = trim.max_length or 0
        deleted: list[int] = []
        emptied: list[StreamNode] = []
        for node in self._nodes_until(last_id):
            if self.length <= min_length or (trim.limit and len(deleted) + len(node) > trim.limit):
                break
            is_whole = self._trims_whole(node, trim)
            position = 0
            while position < len(node) and self.length > min_length:
                entry_id = node.id(position)
                if entry_id > last_id:
                    break
                if only_acknowledged and self.is_referenced(entry_id):
                    position += 1
                    continue
                node = self._unshared(node)
                node.delete(position, position + 1)
                self.length -= 1
                deleted.append(entry_id)
            if not is_whole:
                break
            if not len(node):
                emptied.append(node)
        for node in emptied:
            self._drop_node(node)
        return deleted

    def _trims_whole(self, node: StreamNode, trim: Trim) -> bool:
        """Whether all entries of a node are beyond the threshold."""
        if trim.max_length is None:
            return node.last_id < trim.min_id
        return self.length - len(node) >= trim.max_length

    def add_node(self, node: StreamNode) -> None:
        """Append a node."""
        node.owner = self._token
        self._earlier_bytes += self._last_node_bytes()
        self.nodes[node.first_id] = node
        self.radix_nodes += nodes_of_key(self.nodes, node.first_id)

    def _unshared(self, node: StreamNode) -> StreamNode:
        """Return the node for a change. If another stream may share it, it is replaced by a copy first."""
        if node.owner is not self._token:
            node = self.nodes[node.first_id] = node.copy()
            node.owner = self._token
        return node

    def _drop_node(self, node: StreamNode) -> None:
        self.radix_nodes -= nodes_of_key(self.nodes, node.first_id)
        left_bytes = self._earlier_bytes + self._last_node_bytes() - node.memory_bytes
        del self.nodes[node.first_id]
        self._earlier_bytes = left_bytes - self._last_node_bytes()
        if self.filler is not None and node is self.filler.node:
            self.filler = None

    # --- reading -----------------------------------------------------------------------------------

    def read(self, start: int, end: int = MAX_ID, count: int | None = None) -> list[Entry]:
        """Up to `count` entries with ids from `start` to `end`, both included. O(log n) for the first."""
        found: list[Entry] = []
        left, nodes = self.length if count is None else count, self.nodes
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
        left, node = self.length if count is None else count, self.nodes.at_or_before(end)
        while node is not None and left > len(found) and node.last_id >= start:
            first, stop = node.position(start), node.position(end + 1)
            found += reversed(node.entries(max(first, stop - left + len(found)), stop))
            node = self.nodes.at_or_before(node.first_id - 1)
        return found

    def entries(self, start: int = 0, end: int = MAX_ID) -> Iterator[Entry]:
        """Like `read`, but decodes them as they are needed."""
        while found := self.read(start, end, _ENTRIES_PER_READ):
            yield from found
            start = found[-1][0] + 1

    def get(self, entry_id: int) -> Entry | None:
        node = self.nodes.at_or_before(entry_id)
        if node is None:
            return None
        position = node.position(entry_id)
        found = node.entries(position, position + 1)
        return found[0] if found and found[0][0] == entry_id else None

    def has(self, entry_id: int) -> bool:
        node = self.nodes.at_or_before(entry_id)
        position = 0 if node is None else node.position(entry_id)
        return node is not None and position < len(node) and node.id(position) == entry_id

    @property
    def first_id(self) -> int:
        """The id of the first entry; 0 without entries."""
        node = self.nodes.first() if self.length else None
        while node is not None and not node.offsets:
            node = self.nodes.after(node.first_id)
        return 0 if node is None else node.id(0)

    @property
    def trimmed_to(self) -> int:
        """The first id of the first node. Everything below it has been trimmed."""
        node = self.nodes.first()
        return MAX_ID if node is None else node.first_id

    @property
    def top_id(self) -> int:
        """The id of the last live entry, or 0 if the stream is empty."""
        node = self.nodes.last() if self.length else None
        while node is not None and not node.offsets:
            node = self.nodes.at_or_before(node.first_id - 1)
        return 0 if node is None else node.id(-1)

    def _nodes_until(self, last_id: int) -> Iterator[StreamNode]:
        """The nodes that start at or before an id. The stream may change meanwhile."""
        node = self.nodes.first()
        while node is not None and node.first_id <= last_id:
            yield node
            node = self.nodes.after(node.first_id)

    # --- consumer group progress -------------------------------------------------------------------

    def is_referenced(self, entry_id: int) -> bool:
        """Whether some group has not read this entry yet, or has not acknowledged it."""
        return any(group.last_id < entry_id or entry_id in group.pending for group in self.groups.values())

    def deliver(self, group: ConsumerGroup, entry_id: int) -> None:
        """Advance the group to an entry after its last delivered id."""
        if group.entries_read is not None and self._has_all_after(group.last_id):
            group.entries_read = as_int64(group.entries_read + 1)
        elif self.entries_added:
            group.entries_read = self.count_added_until(entry_id)
        group.last_id = entry_id

    def deliver_all(self, group: ConsumerGroup, entries: list[Entry]) -> None:
        """`deliver` the group's next entries, of which there is at least one."""
        if group.entries_read is not None and self._has_all_after(group.last_id):
            group.entries_read, group.last_id = as_int64(group.entries_read + len(entries)), entries[-1][0]
        else:
            for entry_id, _ in entries:
                self.deliver(group, entry_id)

    def lag(self, group: ConsumerGroup) -> int | None:
        """Return how many entries the group has yet to read, or None if deletions make that unknown."""
        if not self.entries_added or not self.length:
            return 0
        if max(group.last_id, self.max_deleted_id) < self.first_id:
            return self.length
        read = group.entries_read
        if read is None or self._has_gaps_from(group.last_id):
            read = self.count_added_until(group.last_id)
        return None if read is None else as_int64(self.entries_added - read)

    def count_added_until(self, entry_id: int) -> int | None:
        """Return how many entries were ever added up to this id, or None if that is unknown.

        It is known at the last id. It is also known up to the first entry, unless XDEL deleted a later one.
        """
        if not self.entries_added:
            return 0
        if not self.length and entry_id <= self.last_id:
            return as_int64(self.entries_added)
        if 0 < entry_id < self.max_deleted_id:
            return None
        if entry_id == self.last_id:
            return as_int64(self.entries_added)
        first = self.first_id
        if entry_id > self.last_id or self.max_deleted_id >= first:
            return None
        if entry_id < first:
            return self.entries_added - self.length
        return self.entries_added - self.length + 1 if entry_id == first else None

    def _has_gaps_from(self, entry_id: int) -> bool:
        """Whether XDEL deleted an entry at or after this id."""
        return self.max_deleted_id > 0 and self.max_deleted_id >= entry_id

    def _has_all_after(self, entry_id: int) -> bool:
        """Whether no entry from this id on was deleted or trimmed."""
        if self._has_gaps_from(entry_id):
            return False
        node = self.nodes.first()
        is_past_first_node = node is not None and node.last_id <= entry_id and len(node.offsets) > 0
        return is_past_first_node or entry_id >= self.first_id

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

    def pieces(self) -> list[object]:
        """See `ValueType.pieces`."""
        nodes = [node for _, chunk in self.nodes.chunks for node in chunk]
        batches = (nodes[start : start + NODES_PER_PIECE] for start in range(0, len(nodes), NODES_PER_PIECE))
        return [*batches, *(group.pieces for group in self.groups.values())]

    def copied(self) -> Stream:
        """Return an independent copy."""
        other = Stream()
        other.length, other.last_id = self.length, self.last_id
        other.max_deleted_id, other.entries_added = self.max_deleted_id, self.entries_added
        other.radix_nodes, other._earlier_bytes = self.radix_nodes, self._earlier_bytes
        other.nodes = self.nodes.copy()
        self._token, other._token = object(), object()
        self.filler = None
        for name, group in self.groups.items():
            other.groups[name] = group.copy()
        return other
