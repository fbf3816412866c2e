"""Compares hashes of every form with a dict: packed, table, wide, and with field expiry."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule

from shoal.node.dataset.types.hashes import ExpiringHash, HashValue, hash_of, new_hash
from shoal.node.dataset.types.values import copy_value
from tests.unit.dataset.limits import HASHING, low_limits

FIELDS = [b"%d" % number for number in range(40)]
CONTENTS = st.sampled_from([b"", b"1", b"text", b"\xc1", b"\xc1\xc0", b"x" * 30, bytes(range(256)), b"\0"])
PAIRS = st.lists(
    st.tuples(st.one_of(st.sampled_from(FIELDS[:4]), st.sampled_from(FIELDS)), CONTENTS),
    min_size=1,
    max_size=30,
)


@pytest.fixture(autouse=True, scope="module")
def limits() -> Iterator[None]:
    with low_limits():
        yield


class Model:
    """Fields with their contents, and when they expire."""

    def __init__(self, contents: dict[bytes, bytes], expiry_times: dict[bytes, int]) -> None:
        self.contents = contents
        self.expiry_times = expiry_times

    def copy(self) -> Model:
        return Model(dict(self.contents), dict(self.expiry_times))


class HashChanges(RuleBasedStateMachine):
    """A hash that moves between its forms, and copies that must not change.

    Other hashes with the same fields are created too, so that shapes are cached, dropped and cached again.
    """

    def __init__(self) -> None:
        super().__init__()
        self.value: HashValue = new_hash()
        self.model = Model({}, {})
        self.copies: list[tuple[HashValue, Model]] = []

    @initialize(secret=st.binary(max_size=2))
    def begin(self, secret: bytes) -> None:
        HASHING.use_secret(secret)

    @rule(pairs=PAIRS)
    def make_another(self, pairs: list[tuple[bytes, bytes]]) -> None:
        made = hash_of([*chain(*pairs)])
        made.check()
        assert made == dict(pairs)

    @rule(pairs=PAIRS)
    def begin_again(self, pairs: list[tuple[bytes, bytes]]) -> None:
        self.value, self.model = hash_of([*chain(*pairs)]), Model(dict(pairs), {})

    @rule(pairs=PAIRS)
    def put_pairs(self, pairs: list[tuple[bytes, bytes]]) -> None:
        before = len(self.model.contents)
        self.model.contents.update(pairs)
        for field, _ in pairs:
            self.model.expiry_times.pop(field, None)
        assert self.value.put_pairs([*chain(*pairs)]) == len(self.model.contents) - before

    @rule(pairs=PAIRS, keeps_expiry=st.booleans())
    def put_each(self, pairs: list[tuple[bytes, bytes]], keeps_expiry: bool) -> None:
        for field, content in pairs:
            is_new = field not in self.model.contents
            if keeps_expiry:
                assert self.value.replace(field, content) == is_new
            else:
                assert self.value.put(field, content) == is_new
                self.model.expiry_times.pop(field, None)
            self.model.contents[field] = content

    @rule(first=st.integers(0, len(FIELDS)), count=st.integers(1, 30))
    def discard(self, first: int, count: int) -> None:
        for field in FIELDS[first : first + count]:
            assert self.value.discard(field) == (self.model.contents.pop(field, None) is not None)
            self.model.expiry_times.pop(field, None)

    @rule(fields=st.sets(st.sampled_from(FIELDS), max_size=5), at_ms=st.integers(0, 9))
    def expire(self, fields: set[bytes], at_ms: int) -> None:
        expiring = self.value.expiring()
        assert expiring is self.value  # type: ignore[comparison-overlap]
        for field in sorted(fields & self.model.contents.keys()):
            expiring.expiries.set(field, at_ms)
            self.model.expiry_times[field] = at_ms

    @rule(now_ms=st.integers(0, 9))
    def pass_time(self, now_ms: int) -> None:
        if isinstance(self.value, ExpiringHash):
            due = {field for field, at_ms in self.model.expiry_times.items() if at_ms <= now_ms}
            left = {field: text for field, text in self.model.contents.items() if field not in due}
            assert self.value.at_time(now_ms) == left
            self.value.at_time(now_ms).check()
            assert set(self.value.take_due(now_ms)) == due
            self.model = Model(
                left, {name: at for name, at in self.model.expiry_times.items() if name not in due}
            )

    @rule(switch_to_copy=st.booleans())
    def copy(self, switch_to_copy: bool) -> None:
        copied = copy_value(self.value)
        assert isinstance(copied, HashValue)
        if switch_to_copy:
            self.value, copied = copied, self.value
        self.copies = [*self.copies[-2:], (copied, self.model.copy())]

    @invariant()
    def all_match_their_models(self) -> None:
        for value, model in [(self.value, self.model), *self.copies]:
            value.check()
            assert len(value) == len(model.contents)
            assert value == model.contents
            assert sorted(value) == sorted(model.contents)
            assert sorted(value.pairs()) == sorted(model.contents.items())
            assert dict(zip(value, value.contents(), strict=True)) == model.contents
            assert [value.get(field) for field in FIELDS] == [model.contents.get(field) for field in FIELDS]
            expiry_times = value.expiries.at if isinstance(value, ExpiringHash) else {}
            assert expiry_times == model.expiry_times


TestHashChanges = pytest.mark.slow(HashChanges.TestCase)
TestHashChanges.settings = settings(stateful_step_count=20)
