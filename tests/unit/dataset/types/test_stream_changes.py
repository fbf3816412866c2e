"""Compares a stream with a list of entries while it is changed, copied and read."""

from __future__ import annotations

from bisect import bisect_left
from itertools import chain

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, precondition, rule

from shoal.node.dataset.types.stream_append import NodeLimits
from shoal.node.dataset.types.stream_groups import ConsumerGroup
from shoal.node.dataset.types.stream_ids import MAX_ID, format_id, next_id
from shoal.node.dataset.types.stream_radix_tree import EMPTY_TREE_NODES, nodes_of_key
from shoal.node.dataset.types.streams import Stream, Trim
from shoal.node.dataset.types.values import copy_value

Entries = list[tuple[int, list[bytes]]]

LIMITS = [NodeLimits(), NodeLimits(0, 4), NodeLimits(90, 0), NodeLimits(200, 7)]
NAMES = st.sampled_from([(b"a",), (b"a",), (b"a",), (b"b",), (b"a", b"b"), (b"a", b"a", b"c")])
CONTENTS = st.sampled_from([b"x", b"x", b"", b"7", b"-12", b"007", b"long" * 20, b"\xff"])
STARTS = st.sampled_from([1, (1 << 64) - 2, 5 << 64, (7 << 64) - 2, (7 << 64) + 1020])
"""Initial ids. Some are close to a new millisecond or to a longer sequence number."""
STEPS = st.sampled_from([1, 1, 1, 2, 600, 1 << 64, (1 << 64) - 3])
PARTS = st.floats(0, 1)
"""A position as a fraction of the length."""


class StreamChanges(RuleBasedStateMachine):
    """Compares a stream with its model. Earlier copies must not change."""

    def __init__(self) -> None:
        super().__init__()
        self.stream = Stream()
        self.stream.groups[b"group"] = ConsumerGroup(0, 0)
        self.entries: Entries = []
        self.pending: dict[int, bytes] = {}
        self.limits = LIMITS[0]
        self.now_ms = 5
        self.copies: list[tuple[Stream, Entries, dict[int, bytes]]] = []

    @initialize(start=STARTS, limits=st.sampled_from(LIMITS))
    def begin(self, start: int, limits: NodeLimits) -> None:
        self.stream.set_last_id(start)
        self.now_ms, self.limits = start >> 64, limits

    @rule(limits=st.sampled_from(LIMITS))
    def change_limits(self, limits: NodeLimits) -> None:
        self.limits = limits

    @rule(count=st.integers(1, 20), step=STEPS, names=NAMES, content=CONTENTS)
    def append(self, count: int, step: int, names: tuple[bytes, ...], content: bytes) -> None:
        pairs = [*chain(*((name, content) for name in names))]
        for _ in range(count):
            entry_id = self.stream.last_id + step
            self.stream.append(entry_id, tuple(pairs), self.limits)
            self.entries.append((entry_id, pairs))

    @rule(count=st.integers(1, 20), later_ms=st.sampled_from([0, 0, 1, 700]), content=CONTENTS)
    def append_next(self, count: int, later_ms: int, content: bytes) -> None:
        self.now_ms += later_ms
        for _ in range(count):
            entry_id, text = next_id(self.stream.last_id, self.now_ms)
            assert self.stream.append_next(self.now_ms, (b"a", content), self.limits) == text
            assert text == format_id(entry_id)
            self.entries.append((entry_id, [b"a", content]))

    @rule(part=PARTS, count=st.integers(1, 12))
    def delete(self, part: float, count: int) -> None:
        first = int(part * len(self.entries))
        for entry_id, _ in self.entries[first : first + count]:
            assert self.stream.has(entry_id)
            assert self.stream.delete(entry_id)
            assert not self.stream.delete(entry_id)
        del self.entries[first : first + count]

    @rule(part=PARTS, by_id=st.booleans(), offset=st.integers(-1, 1))
    def trim(self, part: float, by_id: bool, offset: int) -> None:
        kept = int(part * len(self.entries))
        if by_id:
            min_id = self.entries[-kept][0] + offset if kept else self.stream.last_id + 1
            gone = bisect_left(self.entries, min_id, key=lambda entry: entry[0])
            assert self.stream.trim(Trim(min_id=min_id)) == gone
        else:
            gone = len(self.entries) - kept
            assert self.stream.trim(Trim(max_length=kept)) == gone
        del self.entries[:gone]

    @rule(part=PARTS, by_id=st.booleans(), limit=st.sampled_from([0, 0, 5, 20]))
    def trim_approximately(self, part: float, by_id: bool, limit: int) -> None:
        """An approximate trim removes no more than an exact one."""
        kept = int(part * len(self.entries))
        min_id = self.entries[-kept][0] if kept else self.stream.last_id + 1
        wanted = Trim(min_id=min_id) if by_id else Trim(max_length=kept)
        gone = self.stream.trim(wanted._replace(approximate=True, limit=limit))
        assert gone <= len(self.entries) - kept
        assert not limit or gone <= limit
        del self.entries[:gone]

    @rule(further=st.sampled_from([1, 5, 1 << 64]))
    def set_last_id(self, further: int) -> None:
        self.stream.set_last_id(self.stream.last_id + further)

    @precondition(lambda self: self.entries)
    @rule(part=PARTS, count=st.integers(1, 9), name=st.sampled_from([b"one", b"another"]))
    def read(self, part: float, count: int, name: bytes) -> None:
        """Assign some entries to a consumer, taking them from any other."""
        group = self.stream.groups[b"group"]
        consumer = group.consumers.get(name) or group.add_consumer(name, 0)
        first = int(part * len(self.entries))
        for entry_id, _ in self.entries[first : first + count]:
            group.assign(entry_id, consumer, 0)
            self.pending[entry_id] = name

    @rule(part=PARTS, count=st.integers(1, 9))
    def acknowledge(self, part: float, count: int) -> None:
        first = int(part * len(self.pending))
        for entry_id in sorted(self.pending)[first : first + count]:
            assert self.stream.groups[b"group"].forget(entry_id)
            del self.pending[entry_id]

    @rule(name=st.sampled_from([b"one", b"another"]))
    def delete_consumer(self, name: bytes) -> None:
        group = self.stream.groups[b"group"]
        if name in group.consumers:
            theirs = [entry_id for entry_id, owner in self.pending.items() if owner == name]
            assert group.delete_consumer(group.consumers[name]) == len(theirs)
            for entry_id in theirs:
                del self.pending[entry_id]

    @rule(switch_to_copy=st.booleans())
    def copy(self, switch_to_copy: bool) -> None:
        copied = copy_value(self.stream)
        assert isinstance(copied, Stream)
        assert (copied.last_id, copied.entries_added) == (self.stream.last_id, self.stream.entries_added)
        if switch_to_copy:
            self.stream, copied = copied, self.stream
        self.copies = [*self.copies[-1:], (copied, self.entries.copy(), self.pending.copy())]

    @rule(start=PARTS, end=PARTS, offset=st.integers(-1, 1))
    def read_a_range(self, start: float, end: float, offset: int) -> None:
        last_id = self.stream.last_id
        first, last = (max(int(part * last_id) + offset, 0) for part in (start, end))
        if self.entries:
            first = max(self.entries[int(start * (len(self.entries) - 1))][0] + offset, 0)
        found = [entry for entry in self.entries if first <= entry[0] <= last]
        assert list(self.stream.entries(first, last)) == found
        assert self.stream.read_backwards(first, last) == found[::-1]
        assert self.stream.read(first, last, 2) == found[:2]
        assert self.stream.read_backwards(first, last, 2) == found[::-1][:2]
        assert self.stream.has(first) == any(entry_id == first for entry_id, _ in self.entries)

    @invariant()
    def all_match_their_models(self) -> None:
        for stream, entries, pending in [(self.stream, self.entries, self.pending), *self.copies]:
            stream.check()
            assert len(stream) == len(entries)
            assert list(stream.entries()) == entries
            assert stream.read_backwards(0, MAX_ID) == entries[::-1]
            assert stream.first_id == (entries[0][0] if entries else 0)
            assert stream.top_id == (entries[-1][0] if entries else 0)
            known = {key: one.consumer.name for key, one in stream.groups[b"group"].pending.items()}
            assert known == pending
            assert stream.radix_nodes == radix_nodes(stream)


def radix_nodes(stream: Stream) -> int:
    """Count the nodes from scratch."""
    keys, count = stream.nodes.copy(), EMPTY_TREE_NODES
    while keys:
        count += nodes_of_key(keys, keys.last_key)
        del keys[keys.last_key]
    return count


TestStreamChanges = pytest.mark.slow(StreamChanges.TestCase)
TestStreamChanges.settings = settings(stateful_step_count=25)
