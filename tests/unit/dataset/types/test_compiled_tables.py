"""Compiled hashes and sets behave like dicts at every size, and no call from Python corrupts them."""

from __future__ import annotations

import copy
import tracemalloc
from collections.abc import Callable, Mapping
from contextlib import suppress
from itertools import chain, product
from random import Random
from sys import getrefcount, getsizeof
from types import SimpleNamespace
from typing import Any

import pytest

from shoal.node.dataset.structures.table import MAX_DICT_SIZE
from shoal.node.dataset.structures.table_algebra import common_keys
from shoal.node.dataset.types.hashes import ExpiringHash, HashValue, hash_of
from shoal.node.dataset.types.values import SetValue
from shoal.node.implementation import IS_COMPILED
from tests.unit.allocations import traced

pytestmark = pytest.mark.skipif(not IS_COMPILED, reason="needs the compiled implementation")

KINDS = [SetValue, HashValue, ExpiringHash]
SIZES = [0, 3, MAX_DICT_SIZE, MAX_DICT_SIZE + 1, 3000]
EDGES = [
    *(b"%d" % (2**bits + step) for bits in (0, 8, 16, 24, 32, 40, 48, 56, 63, 64) for step in (-1, 0)),
    *(b"x" * size for size in (0, 1, 8, 126, 127, 128, 136, 5000)),
    *(b"-1", b"-0", b"00", b"01", b"+1", b"1 ", b"\0", b"-9223372036854775808"),
]
"""Strings on both sides of each boundary between encodings."""
INTEGER_EDGES = [
    b"%d" % number
    for bits in range(7, 64, 8)
    for number in (2**bits - 1, -(2**bits), 2**bits, -(2**bits) - 1)
    if -(2**63) <= number < 2**63
]


def strings(size: int) -> list[bytes]:
    """Distinct strings of every encoding. The numbers all have the same tag."""
    forms = (b"%d", b"word:%d", b"%0127d", b"%0128d")
    return [*EDGES, *(forms[number % 4] % (256 * number + 7) for number in range(size))][:size]


def filled(kind: type, size: int) -> tuple[Any, dict[bytes, Any]]:
    model = {key: 0 if kind is SetValue else key for key in strings(size)}
    return kind(model), model


def assert_matches(table: Any, model: dict[bytes, Any]) -> None:
    table.check()
    assert len(table) == len(model)
    assert sorted(table.items()) == sorted(model.items())
    assert list(zip(table, table.values(), strict=True)) == list(table.items())
    assert [table[key] for key in model] == list(model.values())


def change_at_random(table: Any, model: dict[bytes, Any], keys: list[bytes], rng: Random) -> None:
    share_of_puts = rng.choice([0, 0.1, 0.5, 1])
    for key in rng.sample(keys, rng.choice([1, len(keys) // 3, len(keys)])):
        if rng.random() < share_of_puts:
            value = 0 if isinstance(table, SetValue) else rng.choice(EDGES)
            assert table.put(key, value) is (key not in model)
            model[key] = value
        elif model and rng.random() < 0.1:
            del model[table.pop_random(rng)]
        else:
            assert table.discard(key) is (model.pop(key, None) is not None)


@pytest.mark.slow
@pytest.mark.parametrize("kind", [SetValue, HashValue])
@pytest.mark.parametrize("size", [40, MAX_DICT_SIZE, MAX_DICT_SIZE + 1, 1100, 4200])
def test_a_table_and_its_copies_match_dicts(kind: type, size: int) -> None:
    rng, keys = Random(size), strings(size)
    tables = [filled(kind, 0)]
    for _ in range(50):
        table, model = rng.choice(tables)
        if rng.random() < 0.4:
            tables = [*tables[-2:], (table.copied(), dict(model))]
        change_at_random(table, model, keys, rng)
        for table, model in tables:
            assert_matches(table, model)
            assert size > MAX_DICT_SIZE or list(table) == list(model)


@pytest.mark.parametrize("size", [0, MAX_DICT_SIZE - len(INTEGER_EDGES), MAX_DICT_SIZE])
@pytest.mark.parametrize("other", [b"-0", b"%d" % 2**63, b"x" * 200], ids=len)
def test_a_set_of_integers_widens_and_then_takes_other_members(size: int, other: bytes) -> None:
    rng, keys = Random(size), [*INTEGER_EDGES, *(b"%d" % (257 * number) for number in range(size))]
    for _ in range(10):
        table, model = SetValue.of(keys), dict.fromkeys(keys, 0)
        assert_matches(table, model)
        for _ in range(3):
            change_at_random(table, model, keys, rng)
            table = table.copied()
            assert_matches(table, model)
        assert not table.discard(other)
        table[other] = model[other] = 0
        assert_matches(table, model)
        assert len(keys) >= MAX_DICT_SIZE or list(table) == list(model)


@pytest.mark.parametrize("width", range(1, 9))
def test_integers_take_only_the_bytes_of_the_widest(width: int) -> None:
    limit = 2 ** (8 * width - 1)
    table = SetValue.of(b"%d" % number for number in (*range(14), limit - 1, -limit))
    assert getsizeof(table) - getsizeof(SetValue()) == 16 * width


def test_the_largest_packed_hash_keeps_its_order() -> None:
    model = {b"%0127d" % number: b"%0127d" % -number for number in range(MAX_DICT_SIZE)}
    table = hash_of([*chain(*model.items())] * 2)
    assert_matches(table, model)
    assert list(table) == list(model)


@pytest.mark.parametrize("size", SIZES)
def test_a_set_is_built_from_repeated_members_and_compared(size: int) -> None:
    members = strings(size)
    table = SetValue.of(members * 5)
    assert_matches(table, dict.fromkeys(members, 0))
    assert sorted(common_keys(table, SetValue.of([*members[::2], b"other"]))) == sorted(members[::2])
    assert sorted(table.keys_not_in(SetValue.of(members[::2]))) == sorted(members[1::2])


@pytest.mark.parametrize("size", SIZES[1:])
def test_a_hash_gains_field_expiry_in_place(size: int) -> None:
    table, model = filled(HashValue, size)
    due, overwritten, popped = strings(3)
    assert table.expiring() is table
    for field in (due, overwritten, popped):
        table.expiries.set(field, 5)
    table.put_pairs([overwritten, model[overwritten]])
    assert table.pop(popped) == model.pop(popped)
    for other in (table.copied(), copy.copy(table)):
        assert_matches(other.at_time(5), {field: model[field] for field in model if field != due})
        assert other.take_due(5) == [due]
    assert table.expiries.at == {due: 5}
    assert_matches(table, model)


DICT_USES: list[Callable[[Any, Any], object]] = [
    lambda table, value: (table.get("text"), table.get(b"no", 1), None in table, bool(table)),
    lambda table, value: (table.pop(b"1"), table.pop(b"no", None), table.popitem()),
    lambda table, value: (table.setdefault(b"1", value), table.setdefault(b"new", value)),
    lambda table, value: (table.update({b"a": value}), table.update([(b"b", value)])),
    lambda table, value: (table | {b"1": 5}, {b"1": 5} | table, table.__ior__({b"a": value})),
    lambda table, value: (table.__setitem__(b"a", value), table.__delitem__(b"1")),
    lambda table, value: (table.keys() & {b"1", b"no"}, table.items() - {(b"1", value)}, len(table.values())),
    lambda table, value: ([*reversed(table)], [*reversed(table.items())], repr(table), {**table}),
    lambda table, value: (table.copy(), copy.deepcopy(table), table.fromkeys([b"a"], value)),
    lambda table, value: (table != {}, table == 5, isinstance(table, Mapping), table.clear()),
]


@pytest.mark.parametrize("kind", KINDS)
def test_the_methods_of_dict_work(kind: type) -> None:
    value = 0 if kind is SetValue else b"value"
    for use in DICT_USES:
        table, model = filled(kind, 5)
        assert use(table, value) == use(model, value)
        assert_matches(table, model)
    match kind({b"key": value}):
        case {b"key": found}:
            assert found == value
        case _:
            pytest.fail("a table matches a mapping pattern")


@pytest.mark.parametrize("size", SIZES)
def test_a_table_may_change_during_iteration(size: int) -> None:
    table, model = filled(HashValue, size)
    assert sorted(key for key in table if table.discard(key)) == sorted(model)
    table.update(model)
    for _ in table.items():
        table.clear()
    assert_matches(table, {})


@pytest.mark.parametrize(("kind", "size"), list(product(KINDS, [0, 3, MAX_DICT_SIZE + 1])))
@pytest.mark.usefixtures("recwarn")  # once a plug-in was loaded, the types have deprecated methods too
def test_wrong_arguments_leave_a_table_valid(kind: type, size: int) -> None:
    original, model = filled(kind, size)
    wrong = [None, -1, 1 << 70, "text", bytearray(b"1"), [None, None], SimpleNamespace(random=lambda: 1.0)]
    for name in sorted(set(dir(kind)) - set(dir(object))):
        table = original.copied()
        for arguments in chain.from_iterable(product(wrong, repeat=number) for number in range(3)):
            with suppress(TypeError, ValueError, LookupError, AttributeError, OverflowError):
                getattr(table, name)(*arguments)
        table.check()
    view = original.values()
    view.mapping = None
    with pytest.raises(TypeError):
        iter(view)
    assert_matches(original, model)


@pytest.mark.parametrize("size", [0, 40, MAX_DICT_SIZE, 1024])
def test_a_failed_allocation_changes_nothing(size: int) -> None:
    testcapi = pytest.importorskip("_testcapi")
    original, model = filled(HashValue, size)
    for field, allocations in product([b"new", b"1"], [*range(20), 300, 10_000]):
        table = None
        testcapi.set_nomemory(allocations, allocations + 1)
        try:
            table = original.copied()
            table.put(field, b"a longer value")
            has_failed = False
        except MemoryError:
            has_failed = True
        finally:
            testcapi.remove_mem_hooks()
        assert has_failed or allocations
        if table is not None:
            assert_matches(table, model if has_failed else model | {field: b"a longer value"})
    assert_matches(original, model)


@pytest.mark.parametrize("size", [MAX_DICT_SIZE, 3000])
def test_memory_is_reported_and_returned(size: int) -> None:
    keys, rng = strings(size), Random(1)
    references = [getrefcount(key) for key in keys if len(key) > 1]
    with traced():
        table = HashValue()
        table.put_all((key + b"!", key + b"?") for key in keys)
        # The count includes the allocator's rounding, which tracemalloc does not see.
        assert 1 < getsizeof(table) / tracemalloc.get_traced_memory()[0] < 1.2
        for _ in range(10):
            original, table = table, table.copied()
            for key in rng.choices(keys, k=200):
                table.pop_random(rng)
                table.put(key, rng.choice(keys))
        del original, table, key
        assert tracemalloc.get_traced_memory()[0] < 1000
    assert [getrefcount(key) for key in keys if len(key) > 1] == references


def test_a_copy_shares_what_has_not_changed() -> None:
    table = SetValue.of(b"%d" % number for number in range(100_000))
    with traced():
        table.copied().put(b"new", 0)
        assert tracemalloc.get_traced_memory()[1] < getsizeof(table) / 50


def test_more_copies_than_a_segment_can_count_stay_independent() -> None:
    table, model = filled(SetValue, MAX_DICT_SIZE + 1)
    copies = [table.copied() for _ in range(1 << 16)]
    table.discard(b"1")
    assert_matches(copies[0], model)
    assert_matches(copies[-1], model)
