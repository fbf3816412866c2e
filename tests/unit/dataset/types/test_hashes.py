"""Hashes behave like dicts whether they are packed or not."""

from __future__ import annotations

from itertools import chain
from random import Random
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from shoal.node.dataset.types.hashes import (
    ExpiringHash,
    HashValue,
    hash_of,
    new_hash,
)
from shoal.node.dataset.types.values import SetValue, copy_value, type_name
from shoal.node.resp.replies import SetReply
from shoal.node.resp.writer import encode

_fields = st.sampled_from([b"a", b"b", b"c", b"d", b"", b"long" * 20])
_contents = st.one_of(
    st.binary(max_size=5),
    st.sampled_from([b"\xc1", b"\xc1\xc0", bytes(range(256)), b"x" * 300, bytes(range(255)), b"\xff" * 40]),
)
_words = st.lists(st.tuples(_fields, _contents), min_size=1, max_size=8).map(lambda pairs: [*chain(*pairs)])
_steps = st.lists(
    st.one_of(
        st.tuples(st.just("put"), _fields, _contents),
        st.tuples(st.just("replace"), _fields, _contents),
        st.tuples(st.just("discard"), _fields),
        st.tuples(st.just("put_pairs"), _words),
    ),
    max_size=12,
)


def _do(value: HashValue, model: dict[bytes, bytes], step: tuple[Any, ...]) -> None:
    """Apply a step to the hash and the model, and compare the results."""
    match step:
        case ("put" | "replace" as name, field, content):
            getattr(value, name)(field, content)
            model[field] = content
        case ("discard", field):
            assert value.discard(field) == (model.pop(field, None) is not None)
        case (_, args):
            before = len(model)
            model.update(zip(args[::2], args[1::2], strict=True))
            assert value.put_pairs(args) == len(model) - before


def _assert_same(value: HashValue, model: dict[bytes, bytes]) -> None:
    """Check that every view of the hash matches the model, including order."""
    assert list(value) == list(value.keys()) == list(model)
    assert list(value.pairs()) == list(value.items()) == list(model.items())
    assert value.contents() == list(value.values()) == list(model.values())
    assert len(value) == len(model)
    assert bool(value) == bool(model)
    assert value == model
    assert model == value
    assert dict(value) == model
    for field in [*model, b"missing"]:
        assert value.get(field) == model.get(field)
        assert (field in value) == (field in model)
    for field in model:
        assert value[field] == model[field]
    with pytest.raises(KeyError):
        value[b"missing"]
    assert value.scan(0, 10) == (0, list(model))
    assert set(value.random_picks(Random(1), len(model))) == set(model)
    if model:
        assert value.random_key(Random(1)) in model


@given(_steps)
def test_a_hash_matches_a_dict_after_every_step(steps: list[tuple[Any, ...]]) -> None:
    value, model = new_hash(), dict[bytes, bytes]()
    for step in steps:
        _do(value, model, step)
        _assert_same(value, model)


@pytest.mark.slow
@given(_steps, _steps)
def test_a_copy_is_independent_of_the_original(
    before: list[tuple[Any, ...]], after: list[tuple[Any, ...]]
) -> None:
    value, model = new_hash(), dict[bytes, bytes]()
    for step in before:
        _do(value, model, step)
    copy, kept = copy_value(value), dict(model)
    assert isinstance(copy, HashValue)
    for step in after:
        _do(value, model, step)
    _assert_same(copy, kept)
    _assert_same(value, model)


@pytest.mark.slow
@given(_steps)
def test_enabling_field_expiry_keeps_the_object_and_its_fields(
    steps: list[tuple[Any, ...]],
) -> None:
    value, model = new_hash(), dict[bytes, bytes]()
    for step in steps:
        _do(value, model, step)
    assert value.expiring() is value
    assert type(value) is ExpiringHash
    assert value.expiries.at == {}
    _assert_same(value, model)
    assert type_name(value) == b"hash"


@pytest.mark.parametrize("resp", [2, 3])
@pytest.mark.parametrize("size", [2, 2000])
def test_a_hash_or_set_can_be_a_reply(size: int, resp: int) -> None:
    words = [b"%d" % number for number in range(size)]
    for value in (hash_of(words), hash_of(words).expiring()):
        assert encode([value], resp) == encode([dict(value)], resp)
    members = SetValue.of(words)
    assert encode(members, resp) == encode(SetReply(list(members)), resp)
