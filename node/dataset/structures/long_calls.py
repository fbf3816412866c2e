"""Long calls into C, cut into parts.

While Python's own C code sorts a list or fills a set, no other thread runs. With a million members that takes
most of a second, and several on a busy machine. The thread that tells the other nodes of a cluster that this
one lives (`node/runtime/network/heartbeat.py`) must not wait for so long.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import chain, islice
from typing import TypeVar

AT_ONCE = 1 << 15

T = TypeVar("T")
Sortable = TypeVar("Sortable", bytes, int, tuple[float, bytes])


def in_parts(items: Iterable[T]) -> Iterator[T]:
    """The same items. C code that takes them returns to Python, and lets others run, once a part."""
    return chain.from_iterable(_parts(items))


def _parts(items: Iterable[T]) -> Iterator[list[T]]:
    rest = iter(items)
    while part := list(islice(rest, AT_ONCE)):
        yield part


def sort(items: list[Sortable], *, reverse: bool = False) -> None:
    """`items.sort()`. Of many items each part is sorted first; the last call merges them in half the time."""
    if len(items) > AT_ONCE:
        for start in range(0, len(items), AT_ONCE):
            items[start : start + AT_ONCE] = sorted(items[start : start + AT_ONCE], reverse=reverse)
    items.sort(reverse=reverse)
