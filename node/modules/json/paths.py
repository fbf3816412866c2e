"""A parsed path, and the values that it selects. Where Redis and RFC 9535 differ, this follows Redis."""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from typing import Any, TypeAlias

from shoal.node.modules.json.limits import FREE_STEPS, STEPS_PER_BYTE, TOO_MUCH_WORK
from shoal.node.modules.json.nodes import (
    ARRAY,
    Node,
    Route,
    as_array,
    children_of,
    follow,
    kind_of,
)
from shoal.node.modules.json.text import decode
from shoal.plugin import CommandError

BYTES_PER_STEP = 32
"""Printing or comparing this much text counts as one step."""

Match: TypeAlias = tuple[Route, Node]
Selector: TypeAlias = Callable[[Route, Node, "Search"], list[Match]]
"""One segment of a path. It returns what it selects from a value."""


class Search:
    """One evaluation of a path."""

    __slots__ = ("_steps_left", "from_root", "is_replay", "root")

    def __init__(self, root: Node, is_replay: bool = False) -> None:
        self.root = root
        self.is_replay = is_replay
        self.from_root: dict[object, Node | None] = {}
        """The results of the filters' paths that begin with `$`."""
        self._steps_left = math.inf if is_replay else FREE_STEPS + STEPS_PER_BYTE * len(root)

    def spend(self, steps: int) -> None:
        self._steps_left -= steps
        if self._steps_left < 0:
            raise CommandError(TOO_MUCH_WORK)

    def select(self, selectors: Sequence[Selector], start: Node) -> list[Match]:
        matches: list[Match] = [((), start)]
        for selector in selectors:
            found: list[Match] = []
            for route, node in matches:
                selected = selector(route, node, self)
                self.spend(1 + len(selected))
                found += selected
            if not found:
                return found
            matches = found
        return matches


class Names:
    """`.a` or `["a","b"]`."""

    def __init__(self, names: list[bytes]) -> None:
        self.steps = names

    def __call__(self, route: Route, node: Node, search: Search) -> list[Match]:
        if len(self.steps) > 1:
            search.spend(len(self.steps))
        return [((*route, name), child) for name in self.steps if (child := follow(node, (name,)))]


class Indexes:
    """`[0]` or `[1,-1]`. An index before the first element selects that one."""

    def __init__(self, indexes: list[int]) -> None:
        self.steps = indexes

    def __call__(self, route: Route, node: Node, search: Search) -> list[Match]:
        if kind_of(node) != ARRAY:
            return []
        search.spend(len(self.steps) - 1)
        array = as_array(node)
        indexes = (index if index >= 0 else max(index + array.count, 0) for index in self.steps)
        return [((*route, index), child) for index in indexes if (child := follow(array, (index,)))]


def select_slice(part: slice, route: Route, node: Node, search: Search) -> list[Match]:
    """`[start:stop:step]`."""
    if kind_of(node) != ARRAY:
        return []
    array = as_array(node)
    start, stop, step = part.indices(array.count)
    search.spend(max(stop - start, 0) // BYTES_PER_STEP)
    elements = list(array.elements(start, stop))[::step]
    return [((*route, index), child) for index, child in zip(range(start, stop, step), elements, strict=True)]


def select_children(route: Route, node: Node, search: Search) -> list[Match]:
    """`*`."""
    return [((*route, step), child) for step, child in children_of(node)]


def select_descendants(hint: bytes, route: Route, node: Node, search: Search) -> list[Match]:
    """`..`: a value and all within it, parents first. Text without the `hint` cannot match what follows."""
    found, waiting = [], [(route, node)]
    while waiting:
        found.append(match := waiting.pop())
        children = list(children_of(match[1]))
        search.spend(len(children))
        for step, child in reversed(children):
            if not isinstance(child, bytes) or hint in child:
                waiting.append(((*match[0], step), child))
    return found


class Path:
    """A path in either language. A legacy path stands for one value, and one with `$` for a list."""

    __slots__ = ("error", "is_legacy", "is_static", "route", "selectors", "text", "written")

    def __init__(self, written: bytes, text: bytes, selectors: list[Selector], error: bytes = b"") -> None:
        self.written = written
        self.text = text
        """The path in the language with `$`."""
        self.selectors = selectors
        self.error = error
        """Why the path is invalid. Commands report that only once they have found their key."""
        self.is_legacy = written != text
        steps = [
            each.steps[0] for each in selectors if isinstance(each, Names | Indexes) and len(each.steps) == 1
        ]
        self.is_static = len(steps) == len(selectors) and not error
        """Whether it has at most one match."""
        is_fixed = self.is_static and all(isinstance(step, bytes) or step >= 0 for step in steps)
        self.route: Route | None = tuple(steps) if is_fixed else None
        """Where its match is, if that does not depend on the document."""

    def find(self, root: Node, is_replay: bool = False) -> list[Match]:
        """A replica lifts the limit on the work, because its primary has accepted the write."""
        if self.route is not None:
            node = follow(root, self.route)
            return [] if node is None else [(self.route, node)]
        if self.error:
            raise CommandError(self.error)
        search = Search(root, is_replay)
        matches = search.select(self.selectors, root)
        search.spend(sum(len(node) for _, node in matches) // BYTES_PER_STEP)
        return matches

    def texts(self, root: Node) -> list[bytes]:
        """Return the matches as JSON."""
        return [bytes(node) for _, node in self.find(root)]

    def values(self, root: Node) -> list[Any]:
        """Return the matches as dicts, lists, strings, numbers, booleans and None."""
        return [decode(bytes(node)) for _, node in self.find(root)]
