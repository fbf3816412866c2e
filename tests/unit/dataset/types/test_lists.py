"""Compares lists with Python's under operations at the ends, inside, and at node boundaries."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from random import Random
from sys import getsizeof

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule

from shoal.node.dataset.types.list_nodes import NODE_SIZE, unpack_node
from shoal.node.dataset.types.lists import ListValue
from shoal.node.dataset.types.pure_lists import MAX_END_SIZE
from shoal.node.dataset.types.sizes import value_bytes
from shoal.node.dataset.types.values import copy_value
from shoal.node.resp.writer import encode
from tests.unit.dataset.limits import pure_only
from tests.unit.dataset.types.list_model import NASTY, act, check

KINDS: list[Callable[[int], bytes]] = [
    lambda number: b"%d" % number,
    lambda number: b"same size",
    lambda number: NASTY[number % len(NASTY)],
    lambda number: [b"", b"\r", b"\n", b"$1", b"$2", b"x$2"][number % 6],
    lambda number: b"long" * 200 if number % 40 == 0 else b"short",
    lambda number: b"y" * (number % 600),
]
SIZES = st.one_of(st.integers(0, 4), st.integers(0, 5 * NODE_SIZE))
PLACES = st.one_of(st.floats(0, 1), st.sampled_from([0.0, 1.0]))
"""A position as a fraction of the length."""
CHANGES = st.one_of(
    st.tuples(st.just("push"), st.booleans(), SIZES, st.sampled_from(KINDS)),
    st.tuples(st.just("pop"), st.booleans(), SIZES),
    st.tuples(st.just("take"), st.booleans(), SIZES),
    st.tuples(st.just("set"), PLACES, st.sampled_from(KINDS)),
    st.tuples(st.just("insert"), PLACES, st.sampled_from(KINDS)),
    st.tuples(st.just("remove"), PLACES, st.sampled_from([0, 1, -1, 3, -3, 2**63, -(2**63)])),
    st.tuples(st.just("remove at"), PLACES),
    st.tuples(st.just("trim"), PLACES, PLACES),
)


class ListChanges(RuleBasedStateMachine):
    """Compares a list with a Python list. Earlier copies must not change."""

    def __init__(self) -> None:
        super().__init__()
        self.value = ListValue()
        self.model: list[bytes] = []
        self.copies: list[tuple[ListValue, list[bytes]]] = []
        self.rng = Random(1)

    @initialize(size=SIZES, kind=st.sampled_from(KINDS))
    def begin(self, size: int, kind: Callable[[int], bytes]) -> None:
        self.model = [kind(number) for number in range(size)]
        self.value = ListValue(self.model)

    @rule(change=CHANGES)
    def change(self, change: tuple) -> None:
        act(change, self.value, self.model)

    @rule(switch_to_copy=st.booleans())
    def copy(self, switch_to_copy: bool) -> None:
        copied = copy_value(self.value)
        assert isinstance(copied, ListValue)
        if switch_to_copy:
            self.value, copied = copied, self.value
        self.copies = [*self.copies[-1:], (copied, self.model.copy())]

    @invariant()
    def all_match_their_models(self) -> None:
        for value, model in [(self.value, self.model), *self.copies]:
            value.check()
            check(value, model, self.rng)


TestListChanges = pytest.mark.slow(ListChanges.TestCase)
TestListChanges.settings = settings(stateful_step_count=15)


@pure_only
def test_every_range_of_a_list_with_nodes_is_what_redis_would_send() -> None:
    elements = [b"%d" % (number * number) for number in range(3 * NODE_SIZE)]
    value = ListValue(elements[20:])
    value.push_left(elements[:20][::-1])
    assert value.head and value.nodes and value.tail
    for first in range(len(elements)):
        for last in range(first, len(elements)):
            reply, expected = value.between(first, last), elements[first : last + 1]
            assert encode(reply, 3) == encode(expected, 3)
            assert [*reply] == expected


@pytest.mark.parametrize("odd", [b"tame", b"a line\r\nanother", b"z" * 512])
@pure_only
def test_an_element_of_any_kind_can_be_put_and_removed_anywhere(odd: bytes) -> None:
    model = [b"%d" % number for number in range(6 * NODE_SIZE)]
    for place in range(len(model)):
        value, other = ListValue(model), model.copy()
        other.insert(place, odd)
        value.insert(place, odd)
        assert [*value] == other
        del other[len(model) - place]
        value.remove(len(model) - place)
        assert [*value] == other
        value[place] = other[place] = odd
        assert [*value] == other
        assert all(
            isinstance(node, tuple) for node in value.nodes if odd != b"tame" and odd in unpack_node(node)
        )


def framed_nodes(value: ListValue) -> int:
    return sum(isinstance(node, bytes) for node in value.nodes)


@pytest.mark.parametrize("odd", [b"a line\r\nanother", b"z" * 512])
@pure_only
def test_only_nodes_with_crlf_or_a_large_element_are_tuples(odd: bytes) -> None:
    elements = [b"%d" % number for number in range(10 * NODE_SIZE)]
    elements[NODE_SIZE + 3] = odd
    value = ListValue(elements)
    assert framed_nodes(value) == len(value.nodes) - 1
    assert value.nodes[1] == tuple(elements[NODE_SIZE : 2 * NODE_SIZE])
    value[NODE_SIZE + 3] = b"tame"
    assert framed_nodes(value) == len(value.nodes)


@pure_only
def test_a_list_gets_its_first_node_when_an_end_overflows() -> None:
    value = ListValue([b"e"] * MAX_END_SIZE)
    assert not value.nodes
    value.push_right((b"one more",))
    assert len(value.nodes) == 1 and len(value.tail) == NODE_SIZE + 1


@pytest.mark.parametrize("left", [True, False])
@pure_only
def test_alternating_pushes_and_pops_do_not_repack_nodes(left: bool) -> None:
    value = ListValue([b"e"] * 10 * NODE_SIZE)
    push, pop = (value.push_left, value.pop_left) if left else (value.push_right, value.pop_right)
    changes = 0
    for count in range(1, NODE_SIZE):
        for act_once in (lambda: push((b"e",)), pop):
            for _ in range(count):
                before = len(value.nodes)
                act_once()
                changes += before != len(value.nodes)
    assert changes <= 1


@pure_only
def test_trimming_does_not_unpack_nodes() -> None:
    value = ListValue([b"%d" % number for number in range(100 * NODE_SIZE)])
    kept = list(value.nodes)[40:60]
    value.trim(40 * NODE_SIZE, 60 * NODE_SIZE - 1)
    assert all(mine is before for mine, before in zip(value.nodes, kept, strict=True))


@pure_only
def test_copies_share_nodes() -> None:
    value = ListValue([b"%d" % number for number in range(10 * NODE_SIZE)])
    assert all(mine is its for mine, its in zip(value.copied().nodes, value.nodes, strict=True))


def objects_of(value: ListValue) -> Iterator[object]:
    yield from (value, value.head, value.nodes, value.tail)
    yield from (*value.head, *value.nodes, *value.tail)
    yield from (element for node in value.nodes if isinstance(node, tuple) for element in node)


@pure_only
def test_the_memory_count_is_close_to_the_size_of_the_objects() -> None:
    elements = [b"%05d" % number for number in range(1000)]
    elements[100] = b"\r\n"
    value = ListValue(elements)
    assert value_bytes(value) == pytest.approx(sum(map(getsizeof, objects_of(value))), rel=0.1)
    assert value_bytes(value) < sum(map(getsizeof, elements)) / 2
