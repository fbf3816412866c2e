"""How a document is stored: as canonical text, which is cut into pieces where it is long.

The problem: Python's dicts and lists take several times the memory of Redis's, and printing them costs time.
But in one long text, every access would scan, and every change would copy, the whole document.

The rule: a *node* is the text of a value, unless it is an object or array of `PIECE_BYTES` or more. Such a
*branch* holds nodes again. So an access scans, and a change copies, about one piece. The pieces are
immutable, which makes a copy or a snapshot of a branch cheap.

A branch acts like its text where that is useful: `len`, `bytes` and `__sizeof__` work on any node.
In `text_loops`, `next_value` is the position after a value and its delimiter, and `skip` that after several.
`part` skips some values and follows a route, and `with_part` replaces what it finds. Both give None for none.
"""

from __future__ import annotations

from array import array
from bisect import bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import accumulate, chain, islice
from typing import Any, TypeAlias

from shoal.node.modules.json.limits import PYTHON_STEP
from shoal.node.modules.json.text import as_number, node_loops, text_loops

PIECE_BYTES = 1024
MAX_MEMBERS_TO_SWAP = 256
"""Redis moves an object's last member to the place of a deleted one. In a dict, that takes linear time."""

OBJECT, ARRAY, STRING = b'{["'
NUMBERS = b"-0123456789"
BOOLEANS = b"tf"
"""A node's kind is the first byte of its text."""

_EMPTY_BYTES = b"".__sizeof__()
_BRANCH_BYTES = 112
"""A branch without its containers, and their headers for the garbage collector."""
_MEMBERS_PER_PART = 256

Node: TypeAlias = "bytes | Object | Array"
Step: TypeAlias = bytes | int
"""A name with its quotes, or an index."""
Route: TypeAlias = tuple[Step, ...]
Change: TypeAlias = Callable[[Node], Node]
"""Returns a node's replacement, which may be text of any length. It may also modify a branch in place."""

Children: TypeAlias = "tuple[Sequence[Step], Sequence[Node]]"
"""Some children of a value, with their names or indexes."""

Place: TypeAlias = tuple[Any, Step, int]
"""Where a branch has a child: its dict or list, the key in that, and how many values of a run come first."""


class Branch:
    __slots__ = ("_length", "_size")

    def __init__(self, length: int, size: int) -> None:
        self._length = length
        """The length of the children's text, with a comma after each."""
        self._size = size
        """The memory of the children."""

    def __len__(self) -> int:
        return self._length + 1 if self._length else 2  # the closing bracket replaces the last comma

    def __bytes__(self) -> bytes:
        if self._length < 64 * PIECE_BYTES:  # short enough to copy once for each level
            return self._joined_text()
        parts: list[bytes] = []
        for _ in self.add_text(parts):
            pass
        return b"".join(parts)

    def add_text(self, parts: list[bytes]) -> Iterator[None]:
        """Append the parts of the text to a list, yielding now and then so that the caller can pause."""
        raise NotImplementedError

    def _joined_text(self) -> bytes:
        """Return the text. This is quicker to begin than `add_text`, but copies once for each level."""
        raise NotImplementedError

    def _grow(self, text_bytes: int) -> None:
        """Update the totals after a child's text has grown by this many bytes, or shrunk if negative."""
        self._length += text_bytes
        self._size += text_bytes

    def _count(self, node: Node, sign: int) -> None:
        """Add a child or a member's name to the totals if `sign` is 1, or subtract it if that is -1."""
        self._length += sign * (len(node) + 1)
        self._size += sign * node.__sizeof__()

    def _changed(self, node: Node, change: Change) -> Node:
        """Apply a change to a child and update the totals. Return the new child, for the caller to store."""
        length = len(node)
        size = node.__sizeof__()
        node = packed(change(node))
        self._length += len(node) - length
        self._size += node.__sizeof__() - size
        return node


class Object(Branch):
    """A JSON object as a branch. `members` has the values by their quoted names."""

    __slots__ = ("members",)

    kind = OBJECT

    def __init__(self, members: dict[bytes, Node], length: int, size: int) -> None:
        super().__init__(length, size)
        self.members = members

    def __sizeof__(self) -> int:
        return _BRANCH_BYTES + self.members.__sizeof__() + self._size

    @property
    def count(self) -> int:
        return len(self.members)

    def locate(self, step: Step) -> Place | None:
        return (self.members, step, 0) if step in self.members else None

    def follow(self, route: Route, at: int = 0) -> Node | None:
        """Return the node to which `route[at:]` leads, or None. There must be at least one step."""
        node = self.members.get(route[at])  # type: ignore[arg-type]  # an index finds nothing
        at += 1
        if node is None or at == len(route):
            return node
        return text_loops.part(node, 0, route, at) if isinstance(node, bytes) else node.follow(route, at)

    def update(self, name: Step, change: Change) -> None:
        assert type(name) is bytes
        self.members[name] = self._changed(self.members[name], change)

    def add(self, name: bytes, text: bytes) -> None:
        self.members[name] = node = packed(text)
        self._count(name, 1)
        self._count(node, 1)

    def remove(self, name: bytes) -> None:
        """Remove a member. Unless the object has very many, the last one takes its place, as in Redis."""
        members = self.members
        self._count(name, -1)
        self._count(members[name], -1)
        if len(members) > MAX_MEMBERS_TO_SWAP:
            del members[name]
        else:
            items = list(members.items())
            items[list(members).index(name)] = items[-1]
            self.members = dict(items[:-1])

    def copied(self) -> Object:
        """Return a copy that shares the texts. A copied branch may take less memory, so it is recounted."""
        members = self.members.copy()
        size = self._size
        for name in [name for name, node in members.items() if type(node) is not bytes]:
            size -= members[name].__sizeof__()
            members[name] = copied(members[name])
            size += members[name].__sizeof__()
        return Object(members, self._length, size)

    def _joined_text(self) -> bytes:
        return node_loops.object_text(self.members)

    def add_text(self, parts: list[bytes]) -> Iterator[None]:
        batch = [b"{"]
        for name, node in self.members.items():
            batch += (name, b":")
            if isinstance(node, bytes) and len(node) < PIECE_BYTES and len(batch) < PIECE_BYTES:
                batch += (node, b",")  # short members are joined into one part, and take no step of their own
                continue
            parts.append(b"".join(batch))
            yield from add_text(node, parts)
            batch = [b","]
        parts.append(b"".join(batch[:-1]) + b"}" if self.members else b"{}")


class Array(Branch):
    """A JSON array as a branch. Each of its *runs* is a text of comma-separated elements, or one branch."""

    __slots__ = ("_ends", "runs")

    kind = ARRAY

    def __init__(self, runs: list[Node], ends: Iterable[int]) -> None:
        super().__init__(sum(map(len, runs)) + len(runs), sum([run.__sizeof__() for run in runs]))
        self.runs = runs
        self._ends = array("q", ends)
        """For each run, the index after its last element."""

    def __sizeof__(self) -> int:
        return _BRANCH_BYTES + self.runs.__sizeof__() + self._ends.__sizeof__() + self._size

    @property
    def count(self) -> int:
        return self._ends[-1] if self._ends else 0

    def locate(self, step: Step) -> Place | None:
        """Return the `Place` of an element, or None for a name or an index beyond the end."""
        ends = self._ends
        if type(step) is not int or (at := bisect_right(ends, step)) == len(ends):
            return None
        return self.runs, at, step - ends[at - 1] if at else step

    def follow(self, route: Route, at: int = 0) -> Node | None:
        """Return the node to which `route[at:]` leads, or None. There must be at least one step."""
        if (place := self.locate(route[at])) is None:
            return None
        runs, index, skipped = place
        run: Node = runs[index]
        at += 1
        if isinstance(run, bytes) and (len(run) < PIECE_BYTES or run[0] != STRING):
            return text_loops.part(run, skipped, route, at)
        if at == len(route):  # a branch or a long string shares its run with no other value
            return run
        return None if isinstance(run, bytes) else run.follow(route, at)

    def elements(self, start: int, stop: int) -> Iterator[Node]:
        return chain.from_iterable(run for _, run in self.parts(start, stop))

    def parts(self, start: int, stop: int) -> Iterator[tuple[range, Sequence[Node]]]:
        """Yield the elements of a range, a run at a time, with their indexes."""
        for run, count in self.cut(start, stop):
            texts = text_loops.split(run, 0, len(run)) if count > 1 and isinstance(run, bytes) else None
            yield range(start, start + count), texts or (run,)
            start += count

    def runs_with(self, text: bytes) -> list[Node]:
        """Return the runs that may contain a quoted member name."""
        return [run for run in self.runs if may_have(run, text)]

    def parts_with(self, text: bytes) -> Iterator[tuple[range, Sequence[Node]]]:
        """Like `parts`, for the runs that may contain a quoted member name."""
        for at, run in enumerate(self.runs):
            if may_have(run, text):
                yield from self.parts(self._start_of(at), self._ends[at])

    def update(self, index: Step, change: Change) -> None:
        """Apply a change to one element. If a shared run would become too long, the runs are rebuilt."""
        assert type(index) is int
        at = bisect_right(self._ends, index)
        run = self.runs[at]
        begin = self._start_of(at)
        if self._ends[at] - begin == 1 or not isinstance(run, bytes):
            self.runs[at] = self._changed(run, change)
            return
        start = text_loops.skip(run, index - begin)
        end = text_loops.next_value(run, start) - 1
        element = change(run[start:end])
        if len(run) + (growth := len(element) - (end - start)) < PIECE_BYTES:
            self.runs[at] = b"".join((run[:start], bytes(element), run[end:]))
            self._grow(growth)
        else:
            self.splice(index, index + 1, [element])

    def splice(self, start: int, stop: int, elements: Iterable[Node]) -> None:
        """Replace a range of elements. The runs around it are joined if they fit, so that none stays tiny."""
        ends = self._ends
        first = max(bisect_right(ends, start - 1) - 1, 0)  # `runs[first:last]` are rebuilt
        last = min(bisect_right(ends, stop) + 2, len(ends))
        begin = self._start_of(first)
        end = self._start_of(last)
        added = ((packed(element), 1) for element in elements)
        runs, counts = _joined(chain(self.cut(begin, start), added, self.cut(stop, end)))
        for run in self.runs[first:last]:
            self._count(run, -1)
        for run in runs:
            self._count(run, 1)
        self.runs[first:last] = runs
        if growth := sum(counts) - (end - begin):
            text_loops.shift(ends, last, growth)
        ends[first:last] = array("q", accumulate(counts, initial=begin))[1:]

    def spliced(self, start: int, stop: int, elements: Sequence[bytes]) -> Array:
        """Replace a range of elements in place, by a shortcut for `splice` if one applies. Return self."""
        if elements and start == self.count:
            self.extend(elements)
        elif not self.splice_in_run(start, stop, elements):
            self.splice(start, stop, elements)
        return self

    def extend(self, elements: Sequence[bytes]) -> None:
        """Like `splice` at the end, but quicker if the last run has room."""
        added = b",".join(elements)
        last = self.runs[-1] if self.runs else None
        if isinstance(last, bytes) and len(last) + len(added) + 1 < PIECE_BYTES:
            self.runs[-1] = b",".join((last, added))
            self._ends[-1] += len(elements)
            self._grow(len(added) + 1)
        else:
            self.splice(self.count, self.count, elements)

    def splice_in_run(self, start: int, stop: int, elements: Sequence[bytes]) -> bool:
        """A shortcut for a `splice` that changes only one run. Returns False if it would do more."""
        ends = self._ends
        runs = self.runs
        at = bisect_right(ends, start)
        if at == len(ends) or stop > ends[at]:
            return False
        if not isinstance(old := runs[at], bytes) or len(old) >= PIECE_BYTES:
            return False
        begin = self._start_of(at)
        new = text_loops.spliced(old, start - begin, stop - begin, b",".join(elements))
        if not 0 < len(new) < PIECE_BYTES:
            return False
        for other in (at - 1, at + 1):  # `splice` would join a neighbor if both fit in one piece
            if 0 <= other < len(runs) and len(runs[other]) + len(new) + 1 < PIECE_BYTES:
                return False
        runs[at] = new
        self._grow(len(new) - len(old))
        text_loops.shift(ends, at, len(elements) - (stop - start))
        return True

    def _start_of(self, run: int) -> int:
        """Return the index of the first element in the run at this position."""
        return self._ends[run - 1] if run else 0

    def cut(self, start: int, stop: int) -> Iterator[tuple[Node, int]]:
        """Yield the runs of a range, or their parts in it, each with its number of elements."""
        at = bisect_right(self._ends, start)
        skipped = start - self._start_of(at)
        while start < stop:
            run = self.runs[at]
            end = self._ends[at]
            if skipped and isinstance(run, bytes):
                run = run[text_loops.skip(run, skipped) :]
            if stop < end and isinstance(run, bytes):
                run = run[: text_loops.skip(run, stop - start) - 1]
                end = stop
            yield run, end - start
            start = end
            at += 1
            skipped = 0

    def copied(self) -> Array:
        return Array(list(map(copied, self.runs)), self._ends)

    def _joined_text(self) -> bytes:
        return b"[%b]" % node_loops.joined(self.runs)

    def add_text(self, parts: list[bytes]) -> Iterator[None]:
        separator = b"["
        for run in self.runs:
            parts.append(separator)
            separator = b","
            yield from add_text(run, parts)
        parts.append(b"]" if self.runs else b"[]")


def _joined(parts: Iterable[tuple[Node, int]]) -> tuple[list[Node], list[int]]:
    """Join neighboring texts while they fit in one piece. Return the runs and their numbers of elements."""
    runs: list[Node] = []
    counts: list[int] = []
    for run, count in parts:
        last = runs[-1] if runs else None
        if isinstance(last, bytes) and isinstance(run, bytes) and len(last) + len(run) + 1 < PIECE_BYTES:
            runs[-1] = b",".join((last, run))
            counts[-1] += count
        else:
            runs.append(run)
            counts.append(count)
    return runs, counts


# --- between text and branches -------------------------------------------------------------------------


def packed(node: Node) -> Node:
    """Return the form in which a value is stored: a branch for a long object or array, and otherwise text."""
    if not isinstance(node, bytes):
        return node._joined_text() if node._length + 1 < PIECE_BYTES else node
    return node if len(node) < PIECE_BYTES or node[0] == STRING else _read_long(node, 0)[0]


def as_object(node: Node) -> Object:
    """Return an object as a branch, in which it can be changed."""
    branch = _read_object(node, 0)[0] if isinstance(node, bytes) else node
    assert isinstance(branch, Object)
    return branch


def as_array(node: Node) -> Array:
    branch = _read_array(node, 0)[0] if isinstance(node, bytes) else node
    assert isinstance(branch, Array)
    return branch


def _read_long(text: bytes, start: int) -> tuple[Node, int]:
    """Return the long value at `start` as a node, and the position after it."""
    if text[start] == OBJECT:
        return _read_object(text, start)
    if text[start] == ARRAY:
        return _read_array(text, start)
    end = text_loops.next_value(text, start) - 1
    return text[start:end], end


def _read_object(text: bytes, start: int) -> tuple[Object, int]:
    """Return the object at `start` as a branch, and the position after it."""
    members: dict[bytes, Node] = {}
    at = start + 1
    extra_size = 0
    while text[at] == STRING:
        at = text_loops.take_members(text, at, PIECE_BYTES, members)
        if text[at] == STRING:  # it has stopped at the name of a long value
            name_end = text_loops.next_value(text, at) - 1
            node, end = _read_long(text, name_end + 1)
            members[text[at:name_end]] = node
            extra_size += node.__sizeof__() - len(node) - _EMPTY_BYTES  # beyond that of a text
            at = end + text.startswith(b",", end)
    length = at - start if members else 0
    # In memory, each name and value has the header of a `bytes` in place of its delimiter.
    return Object(members, length, length + 2 * len(members) * (_EMPTY_BYTES - 1) + extra_size), at + 1


def _read_array(text: bytes, start: int) -> tuple[Array, int]:
    """Return the array at `start` as a branch, and the position after it."""
    runs: list[Node] = []
    ends: list[int] = []
    if text.startswith(b"[]", start):
        return Array(runs, ends), start + 2
    end = start
    total = 0
    while not runs or text.startswith(b",", end):
        at = end + 1
        end, count = text_loops.take_run(text, at, PIECE_BYTES)
        run: Node = text[at:end]
        if not count:  # the next element is too long to share a run
            run, end = _read_long(text, at)
        total += count or 1
        runs.append(run)
        ends.append(total)
    return Array(runs, ends), end + 1


# --- any node ------------------------------------------------------------------------------------------

kind_of: Callable[[Node], int] = node_loops.kind_of
count_of: Callable[[Node], int] = node_loops.count_of
follow: Callable[[Node, Route], Node | None] = node_loops.follow
spliced: Callable[[Node, int, int, Sequence[bytes]], Node] = node_loops.spliced


def add_text(node: Node, parts: list[bytes]) -> Iterator[None]:
    """Like `Branch.add_text`, for any node. A text takes one step."""
    if isinstance(node, bytes):
        parts.append(node)
        return iter((None,))
    return node.add_text(parts)


def copied(node: Node) -> Node:
    return node if isinstance(node, bytes) else node.copied()


def members_of(node: Node) -> dict[bytes, Node]:
    """The members of an object. Do not change the result."""
    if isinstance(node, Object):
        return node.members
    assert isinstance(node, bytes)
    members: dict[bytes, Node] = {}
    if node != b"{}":
        text_loops.take_members(node, 1, len(node), members)
    return members


def elements_of(node: Node) -> Sequence[Node]:
    if isinstance(node, Array):
        return list(node.elements(0, node.count))
    assert isinstance(node, bytes)
    return text_loops.split(node, 1, len(node) - 1)


def children_of(node: Node) -> Iterable[tuple[Step, Node]]:
    kind = kind_of(node)
    if kind == OBJECT:
        return members_of(node).items()
    return enumerate(elements_of(node)) if kind == ARRAY else ()


def children_in_parts(node: Node) -> Iterable[Children]:
    """Like `children_of`, in parts that are never long."""
    if isinstance(node, Array):
        return node.parts(0, node.count)
    if isinstance(node, Object):
        names = iter(node.members)
        members = iter(node.members.values())
        size = _MEMBERS_PER_PART
        starts = range(0, len(node.members), _MEMBERS_PER_PART)
        return ((list(islice(names, size)), list(islice(members, size))) for _ in starts)
    texts = text_loops.split(node, 1, len(node) - 1)
    return ((texts[::2], texts[1::2]) if node[0] == OBJECT else (range(len(texts)), texts),)


def elements_in_parts(node: Node) -> Iterable[Sequence[Node]]:
    """Like `children_in_parts` for an array, without the indexes."""
    if not isinstance(node, Array):
        return (elements_of(node),)
    return (
        text_loops.split(run, 0, len(run)) if isinstance(run, bytes) and len(run) < PIECE_BYTES else (run,)
        for run in node.runs
    )


def may_have(node: Node, name: bytes) -> bool:
    """Whether a node or run may have a member of this name. A long string is not read. All have `b""`."""
    return not (name and isinstance(node, bytes)) or (len(node) <= PIECE_BYTES and node.find(name) >= 0)


def with_member(name: bytes, text: bytes, node: Node) -> Node:
    """Add a member that an object lacks. This is a `Change`."""
    if isinstance(node, bytes):
        return node_loops.with_member(node, name, text)
    as_object(node).add(name, text)
    return node


def without_member(name: bytes, node: Node) -> Node:
    """Remove a member that an object has. This is a `Change`."""
    if isinstance(node, bytes):
        return node_loops.without_member(node, name)
    as_object(node).remove(name)
    return node


def overwritten(root: Node, route: Route, text: bytes) -> Node | None:
    """Try to replace a value within one piece, for speed. Return the root, or None if nothing was done."""
    if isinstance(root, bytes):
        whole = text_loops.with_part(root, 0, route, 0, text) if route else text
        return whole if whole is None or len(whole) < PIECE_BYTES else packed(whole)
    branches: list[Branch] = []
    node: Node = root
    while not isinstance(node, bytes):
        if len(branches) == len(route) or (place := node.locate(route[len(branches)])) is None:
            return None
        branches.append(node)
        holder, key, skipped = place
        node = holder[key]
    if len(text) >= PIECE_BYTES:
        return None
    piece = text_loops.with_part(node, skipped, route, len(branches), text)
    if piece is None or len(piece) >= PIECE_BYTES:
        return None
    holder[key] = piece
    if growth := len(piece) - len(node):
        for branch in branches:
            branch._grow(growth)
    return root


def updated(node: Node, route: Route, change: Change, at: int = 0) -> Node:
    """Apply a change at the end of `route[at:]`, which must exist. Pass the result to `packed`."""
    if at == len(route):
        return change(node)
    if not isinstance(node, bytes):
        node.update(route[at], lambda child: updated(child, route, change, at + 1))
        return node
    return text_loops.with_changed_part(node, route, at, change)


def are_equal(
    first: Node, second: Node, spend: Callable[[int, int], object], integers_differ: bool = False
) -> bool:
    """Whether two values are equal, with members in any order. With `integers_differ`, 1 is not 1.0."""
    spend(PYTHON_STEP // 2, min(len(first), len(second)))
    if first == second:
        return True
    kind = kind_of(first)
    if kind in NUMBERS and kind_of(second) in NUMBERS:
        one = as_number(bytes(first))
        other = as_number(bytes(second))
        return one == other and not (integers_differ and type(one) is not type(other))
    if kind != kind_of(second) or kind not in (OBJECT, ARRAY):
        return False
    count = count_of(first)
    other_count = count_of(second)
    spend(
        PYTHON_STEP + (3 * count if count == other_count else min(count + other_count, PIECE_BYTES) // 2), 0
    )
    if count != other_count:
        return False
    others = dict(children_of(second))
    for step, node in children_of(first):
        if step not in others or not are_equal(node, others[step], spend, integers_differ):
            return False
    return True


def check(node: Node) -> None:
    """Assert that the running totals and indexes of each branch agree with its children."""
    if isinstance(node, bytes):
        return
    held = [*node.members, *node.members.values()] if isinstance(node, Object) else node.runs
    assert node._length == sum(len(each) + 1 for each in held), "a branch has a wrong length"
    assert node._size == sum(each.__sizeof__() for each in held), "a branch has a wrong size"
    if isinstance(node, Array):
        counts = [len(text_loops.split(run, 0, len(run))) if isinstance(run, bytes) else 1 for run in held]
        assert list(node._ends) == list(accumulate(counts)), "an array has wrong indexes"
    for each in held:
        check(each)
