"""Lists that store most of their elements in wire format.

The main cost of LRANGE in Python is encoding each element as a bulk string. So elements are encoded once,
when they move into the interior of a list. This also takes a quarter of the memory of an object and a pointer
per element.

A list has three parts. The head and the tail are plain Python lists. The head is reversed, so a push or pop
at either end is an `append` or a `pop`. Between them are nodes of exactly `NODE_SIZE` elements, so a division
locates an index. A range consists of whole nodes and at most two partial ones.

When an end exceeds `MAX_END_SIZE`, its inner elements are packed into nodes. Popping from an empty end
unpacks the adjacent node, or takes half of the other end if there are no nodes. Half an end's worth of pushes
or pops separates packing from unpacking, so both are amortized O(1). Short lists have no nodes.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import chain, islice, pairwise
from sys import maxsize

from shoal.node.dataset.structures.invariants import ensure
from shoal.node.dataset.types.list_nodes import (
    ELEMENT_BYTES,
    NODE_SIZE,
    Node,
    Nodes,
    cut,
    element_of,
    pack_node,
    shift_left,
    unpack_node,
    with_element,
)
from shoal.node.resp.bulk_strings import frame, unframe
from shoal.node.resp.replies import BulkStrings, FramedBulkStrings

MAX_END_SIZE = 2 * NODE_SIZE
_MAX_SINGLE_REMOVALS = 8
"""Up to this many elements are removed one by one. For more, the list is rebuilt."""
_EMPTY_BYTES = 192
"""The object and its two ends."""
_NO_NODES = Nodes()
"""Shared by all short lists. It stays empty, because packing replaces it with a new one."""


class ListValue:
    """A list: O(1) at both ends and by index, O(n) for an insertion in the middle."""

    __slots__ = ("head", "nodes", "size", "tail")

    def __init__(self, elements: Iterable[bytes] = ()) -> None:
        self.head: list[bytes] = []
        self.nodes = _NO_NODES
        self.tail = [*elements]
        self.size = len(self.tail)
        if self.size > MAX_END_SIZE:
            self._pack_tail()

    def copied(self) -> ListValue:
        result = ListValue()
        result.head = self.head.copy()
        result.tail = self.tail.copy()
        result.size = self.size
        result.nodes = self.nodes and self.nodes.copy()  # an empty one is shared, as packing replaces it
        return result

    # --- at the ends -------------------------------------------------------------------------------

    def push_left(self, elements: Sequence[bytes]) -> int:
        """Prepend each element in turn and return the new length."""
        head = self.head
        head.extend(elements)
        if len(head) > MAX_END_SIZE:
            self._pack_head()
        self.size = size = self.size + len(elements)
        return size

    def push_right(self, elements: Sequence[bytes]) -> int:
        """Append the elements and return the new length."""
        tail = self.tail
        tail.extend(elements)
        if len(tail) > MAX_END_SIZE:
            self._pack_tail()
        self.size = size = self.size + len(elements)
        return size

    def pop_left(self) -> bytes:
        head = self.head or self._refilled_head()
        self.size -= 1
        return head.pop()

    def pop_right(self) -> bytes:
        tail = self.tail or self._refilled_tail()
        self.size -= 1
        return tail.pop()

    def take(self, count: int, *, left: bool) -> list[bytes]:
        """Pop up to `count` elements, outermost first."""
        taken: list[bytes] = []
        count = min(count, self.size)
        while len(taken) < count:
            end = (self.head or self._refilled_head()) if left else (self.tail or self._refilled_tail())
            rest = count - len(taken)
            taken += reversed(end[-rest:])
            del end[-rest:]
        self.size -= count
        return taken

    def trim(self, first: int, last: int) -> None:
        """Keep the elements from `first` to `last`, inclusive. `trim(size, size - 1)` empties the list."""
        if last < self.size - 1:
            self._drop_right(self.size - 1 - last)
        if first:
            self._drop_left(first)
        self.size = last + 1 - first

    def _drop_left(self, count: int) -> None:
        """Remove `count` elements, without unpacking nodes that are dropped whole."""
        while count > len(self.head):
            count -= len(self.head)
            self.head.clear()
            while count >= NODE_SIZE and self.nodes:
                self.nodes.popleft()
                count -= NODE_SIZE
            if count:
                self._refilled_head()
        del self.head[len(self.head) - count :]

    def _drop_right(self, count: int) -> None:
        """Like `_drop_left`, at the tail. Neither of them updates `size`."""
        while count > len(self.tail):
            count -= len(self.tail)
            self.tail.clear()
            while count >= NODE_SIZE and self.nodes:
                self.nodes.pop()
                count -= NODE_SIZE
            if count:
                self._refilled_tail()
        del self.tail[len(self.tail) - count :]

    def _pack_head(self) -> None:
        """Pack the inner part of the head, leaving between one and two nodes' worth of elements."""
        head = self.head
        self.nodes = self.nodes or Nodes()
        surplus = (len(head) - 1) // NODE_SIZE * NODE_SIZE - NODE_SIZE
        for start in range(0, surplus, NODE_SIZE):
            self.nodes.appendleft(pack_node(head[start : start + NODE_SIZE][::-1]))
        del head[:surplus]

    def _pack_tail(self) -> None:
        """Pack the inner part of the tail, leaving between one and two nodes' worth of elements."""
        tail = self.tail
        self.nodes = self.nodes or Nodes()
        surplus = (len(tail) - 1) // NODE_SIZE * NODE_SIZE - NODE_SIZE
        for start in range(0, surplus, NODE_SIZE):
            self.nodes.append(pack_node(tail[start : start + NODE_SIZE]))
        del tail[:surplus]

    def _refilled_head(self) -> list[bytes]:
        """Refill the empty head from the first node, or else with half of the tail, and return it."""
        if self.nodes:
            self.head = unpack_node(self.nodes.popleft())[::-1]
        else:
            half = (len(self.tail) + 1) // 2
            self.head = self.tail[:half][::-1]
            del self.tail[:half]
        return self.head

    def _refilled_tail(self) -> list[bytes]:
        """Refill the empty tail from the last node, or else with half of the head, and return it."""
        if self.nodes:
            self.tail = unpack_node(self.nodes.pop())
        else:
            half = (len(self.head) + 1) // 2
            self.tail = self.head[:half][::-1]
            del self.head[:half]
        return self.tail

    # --- reading inside ----------------------------------------------------------------------------

    def __len__(self) -> int:
        return self.size

    def __iter__(self) -> Iterator[bytes]:
        return chain(reversed(self.head), chain.from_iterable(map(unpack_node, self.nodes)), self.tail)

    def __getitem__(self, place: int) -> bytes:
        """The element at an index from the head, which must be inside the list."""
        head = self.head
        nodes = self.nodes
        if place < len(head):
            return head[-1 - place]
        number, offset = divmod(place - len(head), NODE_SIZE)
        if number < len(nodes):
            return element_of(nodes[number], offset)
        return self.tail[place - len(head) - len(nodes) * NODE_SIZE]

    def between(self, first: int, last: int) -> BulkStrings | FramedBulkStrings:
        """Return the elements from `first` to `last`, inclusive. Both must be valid indexes."""
        head = self.head
        tail = self.tail
        # The nodes hold the indexes in `[begin, end)`.
        begin = len(head)
        end = self.size - len(tail)
        if begin <= first and last < end:
            return FramedBulkStrings(last + 1 - first, self._framed(first - begin, last + 1 - begin))
        in_head = head[max(begin - 1 - last, 0) : begin - first][::-1] if first < begin else []
        in_tail = tail[max(first - end, 0) : last + 1 - end] if last >= end else []
        if last < begin or first >= end or begin == end:
            return BulkStrings(in_head + in_tail)
        parts = self._framed(max(first - begin, 0), min(last + 1, end) - begin)
        if in_head:
            parts.insert(0, frame(in_head))
        if in_tail:
            parts.append(frame(in_tail))
        return FramedBulkStrings(last + 1 - first, parts)

    def _framed(self, first: int, stop: int) -> list[bytes]:
        """Return the encoded elements in `[first, stop)`, counted from the first node."""
        number, offset = divmod(first, NODE_SIZE)
        end, more = divmod(stop, NODE_SIZE)
        nodes = self._nodes_between(number, end + 1 if more else end)
        if len(nodes) == 1:
            nodes[0] = cut(nodes[0], offset, more or NODE_SIZE)
        else:
            if offset:
                nodes[0] = cut(nodes[0], offset, NODE_SIZE)
            if more:
                nodes[-1] = cut(nodes[-1], 0, more)
        return [node if isinstance(node, bytes) else frame(node) for node in nodes]

    def _nodes_between(self, number: int, end: int) -> list[Node]:
        """Return the nodes in `[number, end)`, walking from the nearer end of the deque."""
        following = len(self.nodes) - end
        if number <= following:
            return [*islice(self.nodes, number, end)]
        return [*islice(reversed(self.nodes), following, len(self.nodes) - number)][::-1]

    def places_of(self, element: bytes, *, from_tail: bool = False, most: int = maxsize) -> Iterator[int]:
        """Yield the positions of an element among the first `most`, counted from the head or the tail."""
        seen = 0
        framed = frame((element,))
        for part in self._parts(from_tail=from_tail):
            if seen >= most:
                return
            if isinstance(part, bytes):
                if framed not in part:  # a match may be a false positive that spans elements
                    seen += NODE_SIZE
                    continue
                part = unframe(part, NODE_SIZE)
            for place, candidate in enumerate(reversed(part) if from_tail else part, seen):
                if candidate == element and place < most:
                    yield place
            seen += len(part)

    def _parts(self, *, from_tail: bool) -> Iterator[Sequence[bytes] | bytes]:
        """Iterate over the head, the nodes and the tail, or in reverse. Each part is in list order."""
        if from_tail:
            return chain((self.tail,), reversed(self.nodes), (self.head[::-1],))
        return chain((self.head[::-1],), self.nodes, (self.tail,))

    def memory_bytes(self) -> int:
        """Return the memory of the list. The nodes keep a count, and the ends are short enough to add up."""
        ends = sum(map(len, self.head)) + sum(map(len, self.tail))
        ends += (len(self.head) + len(self.tail)) * ELEMENT_BYTES
        return _EMPTY_BYTES + ends + self.nodes.memory_bytes

    def check(self) -> None:
        """Check the sizes of the three parts, and every node."""
        ensure(len(self.head) <= MAX_END_SIZE, "the head is short")
        ensure(len(self.tail) <= MAX_END_SIZE, "the tail is short")
        total = len(self.head) + len(self.nodes) * NODE_SIZE + len(self.tail)
        ensure(total == self.size, "the size is that of head, nodes and tail together")
        ensure(not _NO_NODES, "the nodes that all short lists share are none")
        self.nodes.check()

    # --- changing inside ---------------------------------------------------------------------------

    def __setitem__(self, place: int, element: bytes) -> None:
        head = self.head
        nodes = self.nodes
        number, offset = divmod(place - len(head), NODE_SIZE)
        if number < 0:
            head[-1 - place] = element
        elif number < len(nodes):
            nodes[number] = with_element(nodes[number], offset, element)
        else:
            self.tail[place - len(head) - len(nodes) * NODE_SIZE] = element

    def insert(self, place: int, element: bytes) -> None:
        """Insert before an index. Each preceding node shifts one element to the left."""
        head = self.head
        nodes = self.nodes
        inside = place - len(head)
        if inside <= 0:
            head.insert(-inside, element)
        elif inside >= len(nodes) * NODE_SIZE:
            self.tail.insert(inside - len(nodes) * NODE_SIZE, element)
        else:
            number, offset = divmod(inside, NODE_SIZE)
            if offset:
                elements = unpack_node(nodes[number])
                elements.insert(offset, element)
                element = elements.pop(0)
                nodes[number] = pack_node(elements)
            for node in reversed([nodes.popleft() for _ in range(number)]):
                passed, element = shift_left(node, element)
                nodes.appendleft(passed)
            head.insert(0, element)
        self.size += 1
        if len(self.head) > MAX_END_SIZE:
            self._pack_head()
        elif len(self.tail) > MAX_END_SIZE:
            self._pack_tail()

    def remove(self, place: int) -> None:
        """Remove the element at an index. Each following node shifts one element to the left."""
        tail = self.tail or self._refilled_tail()
        head = self.head
        nodes = self.nodes
        number, offset = divmod(place - len(head), NODE_SIZE)
        if number < 0:
            del head[-1 - place]
        elif number >= len(nodes):
            del tail[place - len(head) - len(nodes) * NODE_SIZE]
        else:
            element = tail.pop(0)
            following: list[Node] = []
            while len(nodes) > number + 1:
                passed, element = shift_left(nodes.pop(), element)
                following.append(passed)
            elements = [*unpack_node(nodes.pop()), element]
            del elements[offset]
            nodes.append(pack_node(elements))
            nodes.extend(reversed(following))
        self.size -= 1

    def remove_matching(self, element: bytes, count: int) -> int:
        """Remove up to `count` equal elements, from the tail if negative, all if 0; returns how many."""
        most = min(abs(count), self.size) if count else self.size
        places = [*islice(self.places_of(element, from_tail=count < 0), most)]
        if count < 0:
            places = [self.size - 1 - place for place in reversed(places)]
        if len(places) <= _MAX_SINGLE_REMOVALS:
            for place in reversed(places):
                self.remove(place)
        else:
            elements = [*self]
            bounds = pairwise((-1, *places, self.size))
            kept = chain.from_iterable(elements[gone + 1 : next_gone] for gone, next_gone in bounds)
            rebuilt = ListValue(kept)
            self.head = rebuilt.head
            self.nodes = rebuilt.nodes
            self.tail = rebuilt.tail
            self.size = rebuilt.size
        return len(places)
