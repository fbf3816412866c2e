# cython: annotation_typing=False, nonecheck=True
"""Counts the nodes of the radix tree that Redis would build for a stream, for XINFO.

The tree branches on the 16 bytes of each id. Every branch and every leaf is a node, and so is each compressed
run of bytes between them. The tree is never built: the keys are sorted, so a key's contribution follows from
its neighbors.
"""

from __future__ import annotations

from shoal.node.dataset.structures.chunked_map import ChunkedMap
from shoal.node.dataset.types.stream_ids import ID_BYTES
from shoal.node.dataset.types.stream_nodes import StreamNode

Nodes = ChunkedMap[int, StreamNode]

EMPTY_TREE_NODES = 1
"""The root."""


def nodes_of_key(keys: Nodes, key: int) -> int:
    """Return how many nodes `key`, one of the sorted `keys`, adds to the tree.

    Depths are in bytes from the root. The key diverges from the others at depth `branch`. If only one other
    child is there, the branch exists only because of this key, and splits one compressed run in two.
    """
    if len(keys) == 1:
        return 1
    before = _before(keys, key)
    after = _after(keys, key)
    branch = max(_common(before, key), _common(after, key))
    leaf = 1 + (branch < ID_BYTES - 1)  # with the run that leads to it, if there is one
    # The keys from `low` to `high` share the first `branch` bytes. `first` and `last` are the outermost
    # others among them, and `joined` is the depth at which those branch.
    rest = 8 * (ID_BYTES - branch)
    low = key >> rest << rest
    high = low + (1 << rest) - 1
    first = _after(keys, low - 1) if before is not None and before >= low else after
    last = _before(keys, high + 1) if after is not None and after <= high else before
    joined = _common(first, last) if first != last else ID_BYTES
    if joined <= branch:
        return leaf  # the branch exists without this key
    above = max(_common(_before(keys, low), key), _common(_after(keys, high), key))  # the previous branch
    return leaf + (branch - above > 1) + (joined - branch > 1)


def _before(keys: Nodes, key: int) -> int | None:
    node = keys.at_or_before(key - 1)
    return None if node is None else node.first_id


def _after(keys: Nodes, key: int) -> int | None:
    node = keys.after(key)
    return None if node is None else node.first_id


def _common(one: int | None, other: int | None) -> int:
    """Return the length of the common prefix in bytes, or -1 if a key is None."""
    if one is None or other is None:
        return -1
    return ID_BYTES - ((one ^ other).bit_length() + 7) // 8
