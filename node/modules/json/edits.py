"""The rarer parts of `writing.py`: merging into branches, writes to many places, and JSON.CLEAR."""

from __future__ import annotations

from collections.abc import Container, Sequence
from functools import partial
from itertools import chain

from shoal.node.modules.json import node_loops
from shoal.node.modules.json.arguments import (
    existing,
    for_change,
    path_of,
)
from shoal.node.modules.json.declarations import DELETES_EMPTY
from shoal.node.modules.json.document import Document
from shoal.node.modules.json.limits import (
    COPYING,
    PYTHON_STEP,
    WORK_PER_PATH,
)
from shoal.node.modules.json.nodes import (
    ARRAY,
    NUMBERS,
    OBJECT,
    Node,
    Route,
    Step,
    as_array,
    as_object,
    follow,
    kind_of,
    members_of,
    spliced,
    text_of,
    updated,
    with_member,
    without_member,
)
from shoal.node.modules.json.path_budget import PathBudget, budget_for
from shoal.plugin import Call, Reply

FEW_DELETIONS = 32
"""With more in one array, rebuilding the range between them is faster."""


def merged(patch: Node, node: Node) -> Node:
    """Return a node with a JSON Merge Patch (RFC 7396) applied. A branch is modified in place."""
    if isinstance(patch, bytes) and isinstance(node, bytes):
        return node_loops.merged(node, patch)
    if kind_of(patch) != OBJECT:
        return text_of(patch)
    if kind_of(node) != OBJECT:
        node = b"{}"
    if not isinstance(patch, bytes):  # or each level of a long patch would be printed and read again
        node = as_object(node)
    for name, member in members_of(patch).items():
        exists = follow(node, (name,)) is not None
        if member != b"null":
            # A missing member is added as a null, which the merge then replaces.
            node = updated(
                node if exists else with_member(name, b"null", node), (name,), partial(merged, member)
            )
        elif exists:
            node = without_member(name, node)
    return node


def delete_all(document: Document, routes: list[Route]) -> int:
    """Delete the values at the outermost of these routes, and return their number. None may be empty."""
    by_parent: dict[Route, list[Step]] = {}
    routes = outermost(routes)
    for route in routes:
        by_parent.setdefault(route[:-1], []).append(route[-1])
    # Removing an element moves the later ones, so the deepest parents come first, while their routes hold.
    for parent in sorted(by_parent, key=len, reverse=True):
        document.update(parent, partial(_without, by_parent[parent]))
    return len(routes)


def _without(steps: list[Step], node: Node) -> Node:
    """Return an object or array without the children that have these names or indexes."""
    if kind_of(node) == OBJECT:
        # The order shows in the result, because the last member takes the place of a removed one.
        for name in sorted([step for step in steps if isinstance(step, bytes)]):
            node = without_member(name, node)
        return node
    indexes = {step for step in steps if isinstance(step, int)}
    if len(indexes) <= FEW_DELETIONS:
        for index in sorted(indexes, reverse=True):
            node = spliced(node, index, index + 1, ())
        return node
    array = as_array(node)
    start = min(indexes)
    stop = max(indexes) + 1
    elements = chain.from_iterable(run for _, run in array.parts(start, stop))
    kept = (each for index, each in enumerate(elements, start) if index not in indexes)
    array.splice(start, stop, kept)
    return array


def outermost(routes: Sequence[Route]) -> list[Route]:
    """Drop repeated routes, and those that lead through another."""
    if len(routes) < 2:
        return list(routes)
    unique = dict.fromkeys(routes)
    if len(set(map(len, unique))) == 1:  # routes of equal length cannot lead through each other
        return list(unique)
    is_covered: dict[Route, bool] = {}
    return [route for route in unique if not _is_inner(route, unique, is_covered)]


def _is_inner(route: Route, routes: Container[Route], is_covered: dict[Route, bool]) -> bool:
    """Whether an ancestor of a route is among `routes`. `is_covered` caches the answer by the parent."""
    if not route:
        return False
    parent = route[:-1]
    if parent not in is_covered:
        is_covered[parent] = parent in routes or _is_inner(parent, routes, is_covered)
    return is_covered[parent]


def pay_for_copies(budget: PathBudget, count: int, value: bytes) -> None:
    """Charge the budget for writing a value to `count` places. Raises CommandError if that exceeds it."""
    budget.spend(count * PYTHON_STEP, count * COPYING * len(value))


def budget_of_many(call: Call, arguments: Sequence[bytes], factor: int, spent: int = 0) -> PathBudget:
    """Return one budget for all triples of JSON.MSET, with `spent` units of work added to its allowance.

    Only paths without a route need it. Its size includes the values, since a later path may search an earlier
    value.
    """
    documents = (call.db.peek(key) for key in set(arguments[::3]))
    size = sum(len(each.node) for each in documents if type(each) is Document)
    size += sum(map(len, arguments[2::3]))
    extra = spent + WORK_PER_PATH * (len(arguments) // 3)
    return budget_for(size, call.keyspace.is_replaying, factor=factor, extra=extra)


def emptied(call: Call, key: bytes) -> None:
    """Delete a key whose document JSON.DEL has emptied, if `json.delete-empty-documents` is set.

    Redis 8 deletes such a key, and Redis Stack keeps it. So a replay of Redis 8 deletes it too, and this
    propagates a command on which they agree.
    """
    deletes = DELETES_EMPTY(call) or (call.is_replaying and call.keyspace.is_from_redis_8)
    if deletes:
        call.db.delete(key)
    call.propagate(b"JSON.DEL" if deletes else b"JSON.CLEAR", key, b"$")


def json_clear(call: Call, key: bytes, written: bytes = b".", *ignored: bytes) -> Reply:
    """JSON.CLEAR: empty the matching containers and zero the numbers. Replies with how many have changed."""
    path = path_of(written)
    document = existing(for_change(call, key))
    cleared = {
        route: empty
        for route, node in path.find(document.node, call.keyspace.is_replaying)
        if (empty := _cleared(node))
    }
    routes = outermost(list(cleared))
    for route in routes:
        document.replace(route, cleared[route])
    if routes:
        call.db.changed(key, "json.clear")
    return len(routes)


def _cleared(node: Node) -> bytes | None:
    """Return the empty form of a value, or None if it is empty or cannot be cleared."""
    kind = kind_of(node)
    if kind in NUMBERS:
        return b"0" if float(text_of(node)) else None
    return {OBJECT: b"{}", ARRAY: b"[]"}.get(kind) if len(node) > 2 else None
