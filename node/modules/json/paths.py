"""A parsed path, and the values that it selects. Where Redis and RFC 9535 differ, this follows Redis.

Values pass from one segment to the next in batches. So Python runs once for many of them, and only the
final matches are held. Only a write needs to know where they are.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import compress, repeat
from typing import Any, TypeAlias

from shoal.node.modules.json import limits
from shoal.node.modules.json.limits import PYTHON_STEP
from shoal.node.modules.json.nodes import (
    ARRAY,
    OBJECT,
    PIECE_BYTES,
    Array,
    Children,
    Node,
    Route,
    Step,
    as_array,
    children_in_parts,
    count_of,
    elements_in_parts,
    follow,
    kind_of,
    may_have,
)
from shoal.node.modules.json.path_budget import PathBudget, budget_for
from shoal.node.modules.json.text import decode, text_loops
from shoal.plugin import CommandError

BATCH_VALUES = 1024
SCANNED_BYTES = PIECE_BYTES + 1
"""A run with its brackets. A longer text is a string, which a path passes without reading it."""

Match: TypeAlias = tuple[Route, Node]


class Batch:
    __slots__ = ("nodes", "routes")

    def __init__(self, nodes: list[Node], routes: list[Route] | None) -> None:
        self.nodes, self.routes = nodes, routes

    def only(self, is_kept: Sequence[bool]) -> Batch:
        routes = None if self.routes is None else list(compress(self.routes, is_kept))
        return Batch(list(compress(self.nodes, is_kept)), routes)

    def add(self, route: Route, node: Node) -> None:
        self.nodes.append(node)
        if self.routes is not None:
            self.routes.append(route)

    def emptied(self) -> Batch:
        return Batch([], None if self.routes is None else [])

    def matches(self) -> Iterator[Match]:
        return zip(self.routes or repeat(()), self.nodes, strict=False)


Selector: TypeAlias = Callable[[Batch, "Search"], Iterator[Batch]]
"""One segment of a path. It yields what it selects from some values."""


class Search:
    """One evaluation of a path."""

    __slots__ = ("from_root", "is_replay", "last_pattern", "reach", "root", "spend")

    def __init__(self, root: Node, budget: PathBudget, is_replay: bool = False) -> None:
        self.root, self.spend, self.is_replay = root, budget.spend, is_replay
        self.reach = budget.reach
        self.from_root: dict[object, Node | None] = {}
        """The results of the filters' paths that begin with `$`."""
        self.last_pattern: Node = b""

    def enter(self, route: Route) -> Node | None:
        """Return the node at which a path begins to search."""
        if (node := follow(self.root, route)) is not None:
            self.reach(self.root, route, node)
        return node

    def scan(self, nodes: Sequence[Node | None]) -> None:
        """Pay for one pass over the text of some values."""
        self.spend(PYTHON_STEP + len(nodes), text_loops.short_bytes(nodes, SCANNED_BYTES))

    def batches(self, selectors: Sequence[Selector], start: Batch) -> Iterator[Batch]:
        waiting = [iter((start,))]
        while waiting:
            if (batch := next(waiting[-1], None)) is None:
                waiting.pop()
                continue
            self.spend(5 * PYTHON_STEP + len(batch.nodes), text_loops.short_bytes(batch.nodes, SCANNED_BYTES))
            if batch.routes:
                self.spend(3 * len(batch.routes), 20 * sum(map(len, batch.routes)))
            if len(waiting) > len(selectors):
                yield batch
            elif batch.nodes:
                waiting.append(selectors[len(waiting) - 1](batch, self))


def _gathered(
    batch: Batch, search: Search, select: Callable[[Node], Iterable[Children]], keeps_scalars: bool = False
) -> Iterator[Batch]:
    """Yield the children that a function selects from each object and array."""
    found = batch.emptied()
    for route, node in batch.matches():
        if type(node) is bytes and node[0] not in (OBJECT, ARRAY):
            if keeps_scalars:
                found.add(route, node)
            continue
        search.spend(PYTHON_STEP)
        for steps, children in select(node):
            found.nodes.extend(children)
            if found.routes is not None:
                found.routes.extend([(*route, step) for step in steps])
            if len(found.nodes) >= BATCH_VALUES:
                yield found
                found = batch.emptied()
    yield found


def _followed(batch: Batch, step: bytes | int) -> Batch:
    children = text_loops.follow_each(batch.nodes, (step,), follow)
    nodes = list(filter(None, children))
    if batch.routes is None:
        return Batch(nodes, None)
    return Batch(nodes, [(*route, step) for route in compress(batch.routes, children)])


def _listed(node: Node, steps: Iterable[bytes | int], search: Search) -> Iterator[Children]:
    for step in steps:
        search.spend(PYTHON_STEP, len(node) if type(node) is bytes else 0)
        if (child := follow(node, (step,))) is not None:
            yield (step,), [child]


class Names:
    """`.a` or `["a","b"]`."""

    def __init__(self, names: list[bytes]) -> None:
        self.steps = names

    def __call__(self, batch: Batch, search: Search) -> Iterator[Batch]:
        if len(self.steps) == 1:
            return iter((_followed(batch, self.steps[0]),))
        return _gathered(batch, search, lambda node: _listed(node, self.steps, search))


class Indexes:
    """`[0]` or `[1,-1]`. An index before the first element selects that one."""

    def __init__(self, indexes: list[int]) -> None:
        self.steps = indexes

    def __call__(self, batch: Batch, search: Search) -> Iterator[Batch]:
        if len(self.steps) == 1 and self.steps[0] >= 0:
            return iter((_followed(batch, self.steps[0]),))

        def select(node: Node) -> Iterable[Children]:
            if kind_of(node) != ARRAY:
                return ()
            count = count_of(node)
            return _listed(node, (at if at >= 0 else max(at + count, 0) for at in self.steps), search)

        return _gathered(batch, search, select)


def select_slice(part: slice, batch: Batch, search: Search) -> Iterator[Batch]:
    """`[start:stop:step]`."""

    def select(node: Node) -> Iterator[Children]:
        if kind_of(node) != ARRAY:
            return
        if isinstance(node, bytes):
            elements = text_loops.split(node, 1, len(node) - 1)
            search.spend(len(elements) // 2)
            yield range(len(elements))[part], elements[part]
            return
        start, stop, step = part.indices(as_array(node).count)
        for indexes, run in as_array(node).parts(start, stop):
            search.spend(2 * PYTHON_STEP + len(run) // 2)
            skipped = (start - indexes.start) % step
            yield indexes[skipped::step], run[skipped::step]

    return _gathered(batch, search, select)


def select_children(batch: Batch, search: Search, keeps_scalars: bool = False) -> Iterator[Batch]:
    """`*`."""
    if batch.routes is None and len(batch.nodes) == 1 and kind_of(batch.nodes[0]) == ARRAY:
        array = batch.nodes[0]  # the usual case
        if isinstance(array, bytes):
            elements: list[Any] = text_loops.split(array, 1, len(array) - 1)
            return iter((Batch(elements, None),))
        return _elements(array)
    if batch.routes is None and not keeps_scalars:
        return _children(batch.nodes, search)
    return _gathered(batch, search, children_in_parts, keeps_scalars)


def _children(nodes: list[Node], search: Search) -> Iterator[Batch]:
    """Yield the children of all nodes for a read. One loop takes many texts."""
    at = 0
    while at < len(nodes):
        if isinstance(nodes[at], bytes):
            found: list[Node] = []
            at, containers = text_loops.add_children(nodes, at, found, BATCH_VALUES)
            search.spend(PYTHON_STEP * containers)
            yield Batch(found, None)
        else:  # small batches between branches would cost more than the loop saves
            yield from _gathered(Batch(nodes[at:], None), search, children_in_parts)
            return


def _elements(array: Node) -> Iterator[Batch]:
    found: list[Node] = []
    for part in elements_in_parts(array):
        found += part
        if len(found) >= BATCH_VALUES:
            yield Batch(found, None)
            found = []
    yield Batch(found, None)


def select_descendants(hint: bytes, batch: Batch, search: Search) -> Iterator[Batch]:
    """`..`: each value and all within it, parents first. Text without the `hint` cannot match later."""
    if hint and len(batch.nodes) > 1:
        batch = batch.only(text_loops.may_have_name(batch.nodes, hint, SCANNED_BYTES))
    found, waiting = batch.emptied(), [batch.matches()]
    while waiting:
        for route, node in waiting[-1]:
            if isinstance(node, bytes):
                text_loops.descend(node, hint, route, found.nodes, found.routes)
            else:
                found.add(route, node)
                waiting.append(_children_with(hint, None if found.routes is None else route, node, search))
                break
            if len(found.nodes) >= BATCH_VALUES:
                yield found
                found = batch.emptied()
        else:
            waiting.pop()
    yield found


def _children_with(hint: bytes, route: Route | None, branch: Node, search: Search) -> Iterator[Match]:
    search.spend(4 * PYTHON_STEP)
    if isinstance(branch, Array):
        search.spend(4 * len(branch.runs), text_loops.short_bytes(branch.runs, SCANNED_BYTES))
        if hint and route is None:  # a name follows, which no array has. So a run may pass as an array.
            yield from (((), b"[%b]" % run if type(run) is bytes else run) for run in branch.runs_with(hint))
            return
    for steps, children in (
        branch.parts_with(hint) if isinstance(branch, Array) else children_in_parts(branch)
    ):
        search.scan(children)
        search.spend(2 * len(children))
        for step, child in zip(steps, children, strict=True):
            if may_have(child, hint):
                yield () if route is None else (*route, step), child


def route_of(selectors: Sequence[Selector]) -> Route | None:
    """Return where the match of some segments is, if that does not depend on the document."""
    steps = fixed_steps(selectors)
    return steps if len(steps) == len(selectors) else None


def fixed_steps(selectors: Sequence[Selector]) -> Route:
    """The route of the leading segments that have one."""
    steps = []
    for step in map(_single_step, selectors):
        if step is None or (isinstance(step, int) and step < 0):
            break
        steps.append(step)
    return tuple(steps)


def _single_step(selector: Selector) -> Step | None:
    return selector.steps[0] if isinstance(selector, (Names, Indexes)) and len(selector.steps) == 1 else None


def _pay_for_reply(budget: PathBudget, values: int, size: int) -> None:
    budget.spend(0, limits.PRINTING * size)
    budget.hold(size + limits.BYTES_PER_VALUE * values)


class Path:
    """A path in either language. A legacy path stands for one value, and one with `$` for a list."""

    __slots__ = ("_start", "error", "is_legacy", "is_static", "route", "selectors", "text", "written")

    def __init__(self, written: bytes, text: bytes, selectors: list[Selector], error: bytes = b"") -> None:
        self.written = written
        self.text = text
        """The path in the language with `$`."""
        self.selectors = selectors
        self.error = error
        """Why the path is invalid. Commands report that only once they have found their key."""
        self.is_legacy = written != text
        self._start = fixed_steps(selectors)
        self.route = self._start if len(self._start) == len(selectors) and not error else None
        self.is_static = self.route is not None or (None not in map(_single_step, selectors) and not error)
        """Whether it has at most one match."""

    def select(self, root: Node, budget: PathBudget | None = None) -> list[Node]:
        """Return the matches for a read. A command with several paths or keys passes one budget for all."""
        if self.route is not None:
            if (node := follow(root, self.route)) is None:
                return []
            if budget is not None:
                budget.reach(root, self.route, node)
                _pay_for_reply(budget, 1, len(node))
            return [node]
        budget, nodes = budget or budget_for(len(root)), []
        for batch in self._batches(Search(root, budget), has_routes=False):
            _pay_for_reply(budget, len(batch.nodes), sum(map(len, batch.nodes)))
            nodes += batch.nodes
        return nodes

    def find(self, root: Node, is_replay: bool = False, budget: PathBudget | None = None) -> list[Match]:
        """Return the matches for a write. A replay has no limits, because the write was accepted before."""
        if self.route is not None:
            node = follow(root, self.route)
            return [] if node is None else [(self.route, node)]
        budget = budget or budget_for(len(root), is_replay)
        matches: list[Match] = []
        for batch in self._batches(Search(root, budget, is_replay), has_routes=True):
            texts = text_loops.text_bytes(batch.nodes)
            steps = sum(map(len, batch.routes or ()))
            budget.hold(texts + 8 * steps + limits.BYTES_PER_MATCH * len(batch.nodes))
            matches += batch.matches()
        if len(matches) > 1:
            budget.spend(limits.REPEATED_WRITE * (len(matches) - len(dict(matches))))
        return matches

    def _batches(self, search: Search, *, has_routes: bool) -> Iterable[Batch]:
        if self.error:
            raise CommandError(self.error)
        start = self._start
        if (node := search.enter(start)) is None:
            return ()
        return search.batches(self.selectors[len(start) :], Batch([node], [start] if has_routes else None))

    def texts(self, root: Node) -> list[bytes]:
        """Return the matches as JSON."""
        return list(map(bytes, self.select(root)))

    def values(self, root: Node) -> list[Any]:
        """Return the matches as dicts, lists, strings, numbers, booleans and None."""
        return [decode(bytes(node)) for node in self.select(root)]
