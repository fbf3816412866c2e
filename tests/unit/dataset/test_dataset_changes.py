"""Compares a keyspace with plain Python values while keys are copied, moved, expired and snapshotted.

A change to a large value must never affect the copies and snapshots that share its parts.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from copy import deepcopy
from typing import Any

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, precondition, rule

from shoal.node.dataset.dataset_check import check_dataset
from shoal.node.dataset.snapshot import SnapshotIterator
from shoal.node.persistence.rdb_writer import RdbWriter
from tests.differential.executor import LocalServer
from tests.unit.dataset.limits import HASHING, low_limits
from tests.unit.samples import NOW_MS, Plain, load, plain_keyspace

KEYS = st.sampled_from([b"{a}1", b"{a}2", b"{a}3", b"b"])
"""Three share a slot."""
INDEXES = st.integers(0, 1)
ELEMENTS = [b"%d" % number for number in range(60)]
STARTS = st.integers(0, len(ELEMENTS) - 1)
COUNTS = st.one_of(st.integers(1, 3), st.integers(10, 50))


def add_to_list(value: list[bytes], elements: list[bytes]) -> None:
    value += elements


def take_from_list(value: list[bytes], elements: list[bytes]) -> None:
    del value[: len(elements)]


TYPES: dict[str, tuple[Callable[[], Any], Callable[..., Any], Callable[..., Any]]] = {
    "set": (set, lambda value, some: value.update(some), lambda value, some: value.difference_update(some)),
    "hash": (
        dict,
        lambda value, some: value.update(zip(some, some, strict=True)),
        lambda value, some: drop(value, some),
    ),
    "zset": (
        dict,
        lambda value, some: value.update((one, int(one) % 7) for one in some),
        lambda value, some: drop(value, some),
    ),
    "list": (list, add_to_list, take_from_list),
}
"""For each type, the functions that create a model value, add elements and remove them."""


def drop(value: dict[bytes, object], names: list[bytes]) -> None:
    for name in names:
        value.pop(name, None)


def command(kind: str, key: bytes, elements: list[bytes], *, adds: bool) -> list[bytes]:
    """Return the equivalent command."""
    match kind:
        case "set":
            return [b"SADD" if adds else b"SREM", key, *elements]
        case "hash":
            return (
                [b"HSET", key, *(one for one in elements for _ in range(2))]
                if adds
                else [b"HDEL", key, *elements]
            )
        case "zset":
            scored = [arg for one in elements for arg in (b"%d" % (int(one) % 7), one)]
            return [b"ZADD", key, *scored] if adds else [b"ZREM", key, *elements]
    return [b"RPUSH", key, *elements] if adds else [b"LPOP", key, b"%d" % len(elements)]


class DatasetChanges(RuleBasedStateMachine):
    """Two databases, and up to two snapshots at a time."""

    def __init__(self) -> None:
        super().__init__()
        self.server = LocalServer()
        self.server.frozen_ms = self.server.keyspace.now_ms = NOW_MS
        self.model: dict[tuple[int, bytes], tuple[str, Any]] = {}
        self.expiries: dict[tuple[int, bytes], int] = {}
        self.snapshots: list[tuple[SnapshotIterator, RdbWriter, Plain]] = []

    @initialize(secret=st.binary(max_size=2))
    def begin(self, secret: bytes) -> None:
        HASHING.use_secret(secret)

    def run(self, index: int, *args: bytes) -> object:
        self.server.run("SELECT", index)
        return self.server.run(*args).value

    def forget(self, at: tuple[int, bytes]) -> None:
        self.model.pop(at, None)
        self.expiries.pop(at, None)

    @rule(
        index=INDEXES,
        key=KEYS,
        kind=st.sampled_from([*TYPES]),
        start=STARTS,
        count=COUNTS,
        adds=st.booleans(),
    )
    def change(self, index: int, key: bytes, kind: str, start: int, count: int, adds: bool) -> None:
        at, elements = (index, key), [*ELEMENTS, *ELEMENTS][start : start + count]
        if at in self.model:
            kind = self.model[at][0]
        if kind == "string":
            return
        make, add, take = TYPES[kind]
        self.run(index, *command(kind, key, elements, adds=adds))
        _, value = self.model.setdefault(at, (kind, make()))
        (add if adds else take)(value, elements)
        if not value:
            self.forget(at)

    @rule(index=INDEXES, key=KEYS)
    def set_or_delete(self, index: int, key: bytes) -> None:
        if (index, key) in self.model:
            assert self.run(index, b"DEL", key) == 1
            self.forget((index, key))
        else:
            self.run(index, b"SET", key, b"text")
            self.model[index, key] = ("string", b"text")

    @rule(index=INDEXES, other=INDEXES, key=KEYS, new_key=KEYS, is_copied=st.booleans())
    def copy_or_rename(self, index: int, other: int, key: bytes, new_key: bytes, is_copied: bool) -> None:
        other = other if is_copied else index
        at, to = (index, key), (other, new_key)
        if at == to or at not in self.model:
            return
        if is_copied:
            assert self.run(index, b"COPY", key, new_key, b"DB", b"%d" % other, b"REPLACE") == 1
        else:
            assert self.run(index, b"RENAME", key, new_key) == b"OK"
        self.forget(to)
        self.model[to] = deepcopy(self.model[at])
        if at in self.expiries:
            self.expiries[to] = self.expiries[at]
        if not is_copied:
            self.forget(at)

    @rule(index=INDEXES, key=KEYS, in_ms=st.integers(1, 9))
    def expire(self, index: int, key: bytes, in_ms: int) -> None:
        at_ms = self.server.keyspace.now_ms + in_ms
        if self.run(index, b"PEXPIREAT", key, b"%d" % at_ms):
            self.expiries[index, key] = at_ms

    @rule(milliseconds=st.integers(1, 9))
    def pass_time(self, milliseconds: int) -> None:
        keyspace = self.server.keyspace
        keyspace.now_ms += milliseconds
        self.server.frozen_ms = keyspace.now_ms
        for database in keyspace.databases:
            database.expire_due(100)
        for at in [at for at, at_ms in self.expiries.items() if at_ms <= keyspace.now_ms]:
            self.forget(at)

    @rule(index=INDEXES, flushes=st.booleans())
    def flush_or_swap(self, index: int, flushes: bool) -> None:
        if flushes:
            self.server.keyspace.databases[index].flush()
            for at in [at for at in self.model if at[0] == index]:
                self.forget(at)
        else:
            self.server.keyspace.swap(0, 1)
            self.model = {(1 - where, key): value for (where, key), value in self.model.items()}
            self.expiries = {(1 - where, key): at_ms for (where, key), at_ms in self.expiries.items()}

    @precondition(lambda self: len(self.snapshots) < 2)
    @rule()
    def begin_a_snapshot(self) -> None:
        writer, before = RdbWriter(), plain_keyspace(self.server.keyspace)
        writer.header({})
        self.snapshots.append((SnapshotIterator(self.server.keyspace, writer), writer, before))

    @precondition(lambda self: self.snapshots)
    @rule(number=INDEXES, budget=st.integers(1, 300))
    def step_a_snapshot(self, number: int, budget: int) -> None:
        snapshot, writer, before = self.snapshots[number % len(self.snapshots)]
        if snapshot.step(budget):
            writer.end()
            assert plain_keyspace(load(writer.take())) == before
            del self.snapshots[number % len(self.snapshots)]

    def teardown(self) -> None:
        while self.snapshots:
            self.step_a_snapshot(0, 1 << 20)

    @invariant()
    def matches_the_model(self) -> None:
        check_dataset(self.server.keyspace)
        assert plain_keyspace(self.server.keyspace) == {
            at: (plain_form(*value), self.expiries.get(at)) for at, value in self.model.items()
        }


def plain_form(kind: str, value: Any) -> object:
    """Convert a model value to the form that `samples.plain` returns."""
    if kind == "hash":
        return ("fields", value)
    if kind == "zset":
        return ("scores", sorted((score, member) for member, score in value.items()), value)
    return value


@pytest.fixture(autouse=True, scope="module")
def limits() -> Iterator[None]:
    with low_limits():
        yield


TestDatasetChanges = pytest.mark.slow(DatasetChanges.TestCase)
TestDatasetChanges.settings = settings(max_examples=settings().max_examples // 3, stateful_step_count=25)
