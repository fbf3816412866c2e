"""Splits long calls into C so that other threads can run.

C code holds the GIL while it sorts a list or fills a set. For a million members that takes most of a second,
or several on a busy machine. The cluster heartbeat thread (`node/runtime/network/heartbeat.py`) must not wait
that long.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from itertools import chain, islice
from typing import TypeVar

BATCH_SIZE = 1 << 15

T = TypeVar("T")
Sortable = TypeVar("Sortable", bytes, int, tuple[float, bytes])


def let_threads_run() -> None:
    """For compiled loops: the interpreter can switch threads whenever it enters a Python function."""


def in_parts(items: Iterable[T]) -> Iterator[T]:
    """Iterate over the items so that a consumer in C returns to the interpreter once per batch."""
    return chain.from_iterable(_parts(items))


def _parts(items: Iterable[T]) -> Iterator[list[T]]:
    rest = iter(items)
    while part := list(islice(rest, BATCH_SIZE)):
        yield part


def sort(
    items: list[Sortable], *, key: Callable[[Sortable], float] | None = None, reverse: bool = False
) -> None:
    """Sort in place. A long list is sorted in batches first, which halves the time of the final call."""
    if len(items) > BATCH_SIZE:
        for start in range(0, len(items), BATCH_SIZE):
            batch = slice(start, start + BATCH_SIZE)
            items[batch] = sorted(items[batch], key=key, reverse=reverse)
    items.sort(key=key, reverse=reverse)
