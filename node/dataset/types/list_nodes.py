"""List nodes: fixed-size blocks of elements, stored in their wire format.

A node is normally one `bytes` of RESP bulk strings, which is split at CRLF to reach an element. It is a tuple
instead if an element contains CRLF, or is too large to copy on every access. Nodes are immutable, so copies
of a list share them.

To *frame* elements is to encode them as bulk strings. `frame_short` gives None for one of 512 bytes or more.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from typing import Any

from shoal.node.dataset.structures.allocation import POINTER_BYTES, STRING_BYTES
from shoal.node.dataset.structures.invariants import ensure
from shoal.node.resp.bulk_strings import frame, frame_short, unframe

NODE_SIZE = 32
"""Elements per node."""

Node = bytes | tuple[bytes, ...]
_LINE_END = b"\r\n"

ELEMENT_BYTES = STRING_BYTES + POINTER_BYTES
"""What a string takes in a list, tuple or deque, besides its content."""


class Nodes(deque[Node]):
    """A deque that counts the memory of its nodes. Only these methods may change it."""

    memory_bytes = 0

    def append(self, node: Node, /) -> None:
        super().append(node)
        self.memory_bytes += _node_bytes(node)

    def appendleft(self, node: Node, /) -> None:
        super().appendleft(node)
        self.memory_bytes += _node_bytes(node)

    def extend(self, nodes: Iterable[Node], /) -> None:
        for node in nodes:
            self.append(node)

    def pop(self) -> Node:  # type: ignore[override]
        self.memory_bytes -= _node_bytes(self[-1])
        return super().pop()

    def popleft(self) -> Node:
        self.memory_bytes -= _node_bytes(self[0])
        return super().popleft()

    def __setitem__(self, index: Any, node: Any, /) -> None:
        self.memory_bytes += _node_bytes(node) - _node_bytes(self[index])
        super().__setitem__(index, node)

    def copy(self) -> Nodes:
        other = Nodes(self)
        other.memory_bytes = self.memory_bytes
        return other

    def check(self) -> None:
        for node in self:
            check_node(node)
        ensure(self.memory_bytes == sum(map(_node_bytes, self)), "the bytes of the nodes are counted")


def _node_bytes(node: Node) -> int:
    if isinstance(node, bytes):
        return ELEMENT_BYTES + len(node)
    return (NODE_SIZE + 1) * ELEMENT_BYTES + sum(map(len, node))


def pack_node(elements: list[bytes]) -> Node:
    """Encode `NODE_SIZE` elements as bulk strings, or keep a tuple if one is large or contains CRLF."""
    framed = frame_short(elements)
    if framed is None or framed.count(_LINE_END) > 2 * NODE_SIZE:
        return tuple(elements)
    return framed


def unpack_node(node: Node) -> list[bytes]:
    return unframe(node, NODE_SIZE) if isinstance(node, bytes) else list(node)


def check_node(node: Node) -> None:
    """Check that a node has `NODE_SIZE` elements and the right form for them."""
    if isinstance(node, bytes):
        elements = node.split(_LINE_END)[1::2]
        is_valid = len(elements) == NODE_SIZE and frame(elements) == node
        ensure(is_valid, "a node of bytes is a fixed number of framed elements without line ends")
    else:
        ensure(len(node) == NODE_SIZE, "a node has a fixed number of elements")
        ensure(pack_node([*node]) == node, "only elements that are large or hold a line end make a tuple")


def element_of(node: Node, offset: int) -> bytes:
    """Return one element, searching from the nearer end."""
    if not isinstance(node, bytes):
        return node[offset]
    if offset < NODE_SIZE // 2:
        return node.split(_LINE_END, 2 * offset + 2)[-2]
    return node.rsplit(_LINE_END, 2 * (NODE_SIZE - offset))[1]


def with_element(node: Node, offset: int, element: bytes) -> Node:
    """Return a copy of the node with one element replaced."""
    framed = _framed_if_fit(element)
    if isinstance(node, bytes) and framed:
        return node[: _offset(node, offset)] + framed + node[_offset(node, offset + 1) :]
    elements = unpack_node(node)
    elements[offset] = element
    return pack_node(elements)


def shift_left(node: Node, element: bytes) -> tuple[Node, bytes]:
    """Append an element and remove the first. Returns the new node and the removed element."""
    framed = _framed_if_fit(element)
    if isinstance(node, bytes) and framed:
        _, first, others = node.split(_LINE_END, 2)
        return others + framed, first
    first, *elements = unpack_node(node)
    return pack_node([*elements, element]), first


def _framed_if_fit(element: bytes) -> bytes | None:
    """Return the element as a bulk string, or None if it needs a tuple node."""
    return None if _LINE_END in element else frame_short((element,))


def cut(node: Node, first: int, stop: int) -> Node:
    """Return the elements in `[first, stop)`."""
    if isinstance(node, bytes):
        return node[_offset(node, first) : _offset(node, stop)]
    return node[first:stop]


def _offset(node: bytes, place: int) -> int:
    """Return the byte offset of an element or of the node's end, searching from the nearer end."""
    if place <= NODE_SIZE // 2:
        return len(node) - len(node.split(_LINE_END, 2 * place)[-1])
    return len(node.rsplit(_LINE_END, 2 * (NODE_SIZE - place) + 1)[0]) + len(_LINE_END)
