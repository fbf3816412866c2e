"""Compiled lists, sorted sets and streams survive wrong calls and failed allocations, and do not leak."""

from __future__ import annotations

import gc
import tracemalloc
from contextlib import suppress
from itertools import count, islice, product
from math import nan
from random import Random
from sys import getrefcount, getsizeof, maxsize

import pytest

from shoal.node.dataset.types import pure_stream_append
from shoal.node.dataset.types.lists import ListValue
from shoal.node.dataset.types.sorted_sets import SortedSet
from shoal.node.dataset.types.stream_append import NodeFiller, NodeLimits
from shoal.node.dataset.types.stream_nodes import StreamNode
from shoal.node.implementation import IS_COMPILED
from tests.unit.allocations import traced
from tests.unit.dataset.types.edge_values import ODD_TEXTS

pytestmark = pytest.mark.skipif(not IS_COMPILED, reason="needs the compiled implementation")


def element(number: int) -> bytes:
    return b"%0*d" % (60 if number % 10 else 500, number)


def a_list(size: int) -> ListValue:
    return ListValue(map(element, range(size)))


def a_sorted_set(size: int) -> SortedSet:
    return SortedSet.of({element(number): number for number in range(size)})


WRONG = [None, "text", b"", (None,), (b"a",), nan, -1, 0, 300, maxsize, -maxsize - 1, 1 << 200]
WRONG += [range(-1, 2), range(299, 301), range(0, 9, 2), range(maxsize), range(5, -5, -1)]


def call_everything(target: object) -> None:
    for name in dir(target):
        if name.startswith("_") and name not in ("__getitem__", "__setitem__", "__delitem__", "__init__"):
            continue
        for arguments in [(), *product(WRONG), *product(WRONG, WRONG)]:
            with suppress(
                TypeError, ValueError, LookupError, OverflowError, AttributeError, NotImplementedError
            ):
                list(islice(getattr(target, name)(*arguments), 1000))


@pytest.mark.parametrize("size", [0, 300])
@pytest.mark.parametrize("build", [a_list, a_sorted_set])
@pytest.mark.usefixtures("recwarn")  # once a plug-in was loaded, the types have deprecated methods too
def test_wrong_arguments_leave_a_value_valid(build, size: int) -> None:
    value = build(size)
    call_everything(value)
    value.check()


def test_helper_objects_reject_wrong_arguments_and_cannot_be_left_uninitialized() -> None:
    for helper in (a_sorted_set(600).scores, NodeFiller(StreamNode(0, [b"a"]), NodeLimits())):
        call_everything(helper)
        with pytest.raises(TypeError):
            type(helper).__new__(type(helper))
    assert list(type(iter(ListValue()))()) == []


def test_iterators_do_not_see_later_changes() -> None:
    elements, members = a_list(300), a_sorted_set(300)
    for number, (text, pair) in enumerate(zip(elements, members, strict=True)):
        assert (text, pair) == (element(number), (number, element(number)))
        elements.pop_right()
        members.pop(True)
    assert not elements and not members


CHANGES = {
    "push": (a_list, lambda value: value.push_left([element(1)] * 40)),
    "insert": (a_list, lambda value: value.insert(len(value) // 2, element(10))),
    "set": (a_list, lambda value: value.__setitem__(0, element(1))),
    "take": (a_list, lambda value: value.take(50, left=False)),
    "trim": (a_list, lambda value: value.trim(len(value) // 3, len(value) // 2)),
    "add": (a_sorted_set, lambda value: value.add(element(5000), 50.5)),
    "update": (a_sorted_set, lambda value: value.add(element(0), 100.5)),
    "discard": (a_sorted_set, lambda value: value.discard(element(0))),
    "pop": (a_sorted_set, lambda value: value.pop(True)),
    "remove most": (a_sorted_set, lambda value: value.remove(range(len(value) // 9, len(value)))),
}


@pytest.mark.slow
@pytest.mark.parametrize("size", [37, 128, 1200])
@pytest.mark.parametrize(("build", "change"), CHANGES.values(), ids=CHANGES)
def test_a_change_that_runs_out_of_memory_is_complete_or_absent(build, change, size: int) -> None:
    allocator = pytest.importorskip("_testcapi")
    original, changed = build(size), build(size)
    change(changed)
    before, after = list(original), list(changed)
    for failing in count():
        value, has_failed = original.copied(), False
        allocator.set_nomemory(failing, failing + 1)
        try:
            change(value)
        except MemoryError:
            has_failed = True
        finally:
            allocator.remove_mem_hooks()
        value.check()
        assert list(value) in ([before, after] if has_failed else [after])
        if not has_failed and failing > 20:
            break
    assert list(original) == before


@pytest.mark.parametrize(("build", "change"), CHANGES.values(), ids=CHANGES)
def test_the_size_is_close_to_what_is_allocated_and_all_of_it_is_freed(build, change) -> None:
    with traced():
        value = build(2000)
        copy = value.copied()
        change(value)
        del copy
        size, used = getsizeof(value), tracemalloc.get_traced_memory()[0]
        del value
        freed = used - tracemalloc.get_traced_memory()[0]
        gc.collect()  # this empties Python's free lists
        left = tracemalloc.get_traced_memory()[0]
    assert freed == pytest.approx(size, rel=0.1, abs=200)
    assert left < 1000


def restored(size: int) -> SortedSet:
    return SortedSet.restored([*map(element, range(size))], range(size))


@pytest.mark.parametrize("build", [a_list, restored])
def test_building_a_value_without_memory_fails_cleanly(build) -> None:
    allocator, expected = pytest.importorskip("_testcapi"), list(build(150))
    for failing in range(0, 700, 3):
        value = None
        allocator.set_nomemory(failing, failing + 1)
        try:
            value = build(150)
        except MemoryError:
            pass
        finally:
            allocator.remove_mem_hooks()
        if value is not None:
            value.check()
            assert list(value) == expected


@pytest.mark.slow
@pytest.mark.parametrize("size", [0, 1, 2, 128, 129, 1100, 40_000])
@pytest.mark.parametrize("order", ["ascending", "descending", "shuffled"])
def test_a_sorted_set_is_restored_from_any_order(size: int, order: str) -> None:
    pairs = sorted(
        (number // 3 - 5.0, b"%d" % number if number % 7 else element(number)) for number in range(size)
    )
    given = pairs[::-1] if order == "descending" else pairs[:]
    if order == "shuffled":
        Random(1).shuffle(given)
    value = SortedSet.restored([member for _, member in given], [score for score, _ in given])
    value.check()
    assert list(value) == pairs


@pytest.mark.slow
def test_members_with_the_same_hash_are_all_in_the_index() -> None:
    """Among this many, about nine pairs have the same 31 bits."""
    members = [b"m%d" % number for number in range(200_000)]
    value = SortedSet.restored(members, range(len(members)))
    assert [*map(value.scores.get, members)] == [*range(len(members))]


@pytest.mark.parametrize("size", [2, 128, 129, 1000])
def test_a_restored_member_that_repeats_counts_once(size: int) -> None:
    value = SortedSet.restored([*map(element, range(size - 1)), element(0)], range(size))
    assert len(value) == size - 1


def test_a_list_shares_a_long_element_with_its_caller() -> None:
    text = bytes(1000)
    references = getrefcount(text)
    value = ListValue([text] * 600)
    assert value.pop_left() is text
    assert value.remove_matching(text, 0) == 599
    assert getrefcount(text) == references


def test_leaves_are_joined_as_elements_are_removed() -> None:
    rng, value = Random(1), ListValue([b"element"] * 50_000)
    while len(value) > 500:
        value.remove(rng.randrange(len(value)))
    assert getsizeof(value) < 1.3 * getsizeof(ListValue(value))


@pytest.mark.parametrize("limits", [NodeLimits(), NodeLimits(300, 0), NodeLimits(0, 200)])
def test_a_stream_node_gets_the_same_bytes_as_in_python(limits: NodeLimits) -> None:
    texts = [*ODD_TEXTS, b"4095", b"4096", b"-4096", b"-4097"]
    texts += map(bytes, (63, 64, 125, 126, 4095, 4096, 16378, 16379))
    rng, entry_id = Random(1), (1 << 64) - 2
    compiled = NodeFiller(StreamNode(entry_id, [b"a"]), limits)
    pure = pure_stream_append.NodeFiller(StreamNode(entry_id, [b"a"]), limits)
    for text in texts * 5:
        pairs = rng.choice([(b"a", text), (text, b"1"), (b"a", b"1", b"b", text)])
        assert compiled.add(entry_id, pairs) == pure.add(entry_id, pairs)
        assert (compiled.node.listpack(), compiled.node.last_id) == (pure.node.listpack(), pure.node.last_id)
        entry_id += rng.choice([1, 1, 1 << rng.randrange(120)])
