"""The checks. Each starts its own nodes, with a small value, a large one and an empty one."""

from __future__ import annotations

import gc
import sys
import tracemalloc
from collections.abc import Callable, Iterable
from itertools import count
from typing import Any

from shoal.node.dataset.dataset_check import check_dataset
from shoal.node.dataset.digest import value_digest
from shoal.node.dataset.snapshot import LARGE_VALUE_ELEMENTS
from shoal.node.dataset.types.values import effort_of
from shoal.type_kit.nodes import STEP_BYTES, Argv, Job, Node, expect, rest_of

SMALL, LARGE, EMPTY = b"small", b"large", b"empty"
MEMORY_FACTOR, MEMORY_SLACK = 2, 16 * 1024
"""How far the count may be from what Python has allocated."""

Contents = dict[bytes, tuple[Any, bytes, int | None]]
"""For each key: the reply to `read`, the digest and the expiry."""


class Subject:
    """The type under test."""

    def __init__(
        self,
        name: str,
        write: Callable[[bytes, int], Argv],
        read: Callable[[bytes], Argv],
        empty: Callable[[bytes], Iterable[Argv]] | None,
    ) -> None:
        self.name, self._write, self._read, self.empty = name, write, read, empty
        self._numbers, self._seeds = count(1), count(1)

    def node(self) -> Node:
        """Return an empty node. Each has its own randomness."""
        return Node(next(self._seeds))

    def write(self, node: Node, *keys: bytes) -> None:
        for key in keys:
            node(*self._write(key, next(self._numbers)))

    def source(self) -> Node:
        """Return a node with data. The large value is saved in pieces if each write adds an element."""
        node = self.node()
        self.write(node, SMALL, SMALL, SMALL, LARGE)
        expect(node("TYPE", SMALL) == self.name.encode(), f"`write` creates a {node('TYPE', SMALL)!r}")
        for _ in range(0, LARGE_VALUE_ELEMENTS + 100, 100):
            value = node.keyspace.databases[0].stored(LARGE)
            if value is None or effort_of(value) <= LARGE_VALUE_ELEMENTS:
                self.write(node, *[LARGE] * 100)
        node("EXPIRE", LARGE, 100_000)
        return node

    def contents(self, node: Node) -> Contents:
        check_dataset(node.keyspace)
        db = node.keyspace.databases[0]
        return {
            key: (node(*self._read(key)), value_digest(db, key), db.expiry(key)) for key in node("KEYS", "*")
        }

    def expect_contents(self, node: Node, expected: Contents, when: str) -> None:
        found = self.contents(node)
        expect(
            found.keys() == expected.keys(), f"{when}, the keys are {sorted(found)}, not {sorted(expected)}"
        )
        for key, facts in expected.items():
            for what, mine, theirs in zip(("contents", "digest", "expiry"), found[key], facts, strict=True):
                expect(mine == theirs, f"{when}, the {key.decode()} value has different {what}")


def _dump(subject: Subject, source: Node) -> None:
    target = subject.node()
    for key in source("KEYS", "*"):
        target("RESTORE", key, max(source("PEXPIRETIME", key), 0), source("DUMP", key), "ABSTTL")
    subject.expect_contents(target, subject.contents(source), "after DUMP and RESTORE")
    subject.write(target, *source("KEYS", "*"))


def _reload(subject: Subject, source: Node) -> None:
    target = subject.node()
    target.load_snapshot(rest_of(source.start_snapshot()))
    subject.expect_contents(target, subject.contents(source), "after loading a snapshot")


def _aof(subject: Subject, source: Node) -> None:
    target = subject.node()
    target.load_aof(rest_of(source.start_snapshot(as_commands=True)))
    subject.expect_contents(target, subject.contents(source), "after loading a rewritten AOF")
    source.start_aof()
    subject.write(source, SMALL, b"new", *source("KEYS", "*"))
    target.turn()  # a restart comes later
    target.load_aof(source.take_aof())
    subject.expect_contents(target, subject.contents(source), "after replaying the writes")


def _full_sync(subject: Subject, source: Node) -> None:
    replica = subject.node()
    catch_up = replica.follow(source)
    catch_up()
    subject.expect_contents(replica, subject.contents(source), "after a full sync")
    subject.write(source, SMALL, b"new", *source("KEYS", "*"))
    catch_up()
    subject.expect_contents(replica, subject.contents(source), "after replicating the writes")


def _migration(subject: Subject, source: Node) -> None:
    expected = subject.contents(source)
    target, replica = subject.node(), subject.node()
    target.start_aof()
    target.load_export(rest_of(source.start_export()))
    subject.expect_contents(target, expected, "after a migration")
    replica.load_aof(target.take_aof())
    subject.expect_contents(replica, expected, "on a replica of a migration's target")
    target = subject.node()
    target.load_export(rest_of(source.start_export(as_rdb=False)))
    subject.expect_contents(target, expected, "after a migration in commands")


def _copy(subject: Subject, source: Node) -> None:
    expected = subject.contents(source)
    for key in expected:
        source("COPY", key, b"copied " + key)
    copies = {b"copied " + key: facts for key, facts in expected.items()}
    subject.expect_contents(source, expected | copies, "after COPY")
    subject.write(source, *expected)
    source("DEL", *expected)
    source.turn()
    subject.expect_contents(source, copies, "after changing and deleting the originals of COPY")


def _write_during_snapshot(subject: Subject, source: Node) -> None:
    """Three jobs run at once. The keys change before their first step, and again after each.

    The snapshot is not compressed, or a large value might fit into one step.
    """
    expected = subject.contents(source)
    jobs: dict[str, tuple[Job, Callable[[Node, bytes], None]]] = {
        "a snapshot": (source.start_snapshot(compress=False), Node.load_snapshot),
        "an AOF rewrite": (source.start_snapshot(as_commands=True), Node.load_aof),
        "a migration": (source.start_export(), Node.load_export),
    }
    written = dict.fromkeys(jobs, b"")
    for _ in range(4):
        subject.write(source, *expected)
        for name, (snapshot, _) in jobs.items():
            written[name] += b"" if snapshot.done else snapshot.step(STEP_BYTES)
    source("FLUSHDB")
    for name, (snapshot, load) in jobs.items():
        target = subject.node()
        try:
            load(target, written[name] + rest_of(snapshot))
        except Exception as error:
            raise AssertionError(f"after writes during {name}, {type(error).__name__}: {error}") from error
        subject.expect_contents(target, expected, f"after writes during {name}")


def _empty_value(subject: Subject) -> None:
    if subject.empty is None:
        return
    for check in (_dump, _reload, _aof, _full_sync, _migration, _copy, _write_during_snapshot):
        source = subject.node()
        for argv in subject.empty(EMPTY):
            source(*argv)
        expect(source("TYPE", EMPTY) == subject.name.encode(), "`empty` does not create a key of the type")
        check(subject, source)


def _memory(subject: Subject) -> None:
    """The count must follow the writes, agree with Python's, and return to its start."""
    source, target = subject.source(), subject.node()
    check_dataset(source.keyspace)
    payload, counted = source("DUMP", LARGE), source("MEMORY", "USAGE", LARGE)
    target("RESTORE", "{large}.first", 0, source("DUMP", SMALL))  # allocates the tables of the slot
    was_tracing = tracemalloc.is_tracing()
    tracemalloc.start()
    try:
        before = tracemalloc.get_traced_memory()[0]
        target("RESTORE", LARGE, 0, payload)
        allocated = tracemalloc.get_traced_memory()[0] - before
    finally:
        if not was_tracing:
            tracemalloc.stop()
    for figure in (counted, target("MEMORY", "USAGE", LARGE)):
        low, high = sorted((figure, allocated))
        expect(
            high <= low * MEMORY_FACTOR + MEMORY_SLACK, f"{figure} bytes are counted, {allocated} allocated"
        )
    source("DEL", SMALL, LARGE)
    expect(not source.keyspace.databases[0].store.data_bytes, "bytes are counted after DEL")


def _leaks(subject: Subject) -> None:
    """A node never looks for cycles among old objects, so the reference counts must free everything."""
    node = subject.source()
    node("RESTORE", "restored", 0, node("DUMP", LARGE))
    node("COPY", LARGE, "copied")
    db, flags, known = node.keyspace.databases[0], gc.get_debug(), len(gc.garbage)
    values: list[object] = [db.stored(key) for key in node("KEYS", "*")]
    while gc.collect():
        pass
    gc.set_debug(gc.DEBUG_SAVEALL)
    try:
        node("DEL", *node("KEYS", "*"))
        node.turn()  # large values are freed in the background
        values.append(object())  # for comparison: only this list refers to it
        references = [sys.getrefcount(value) for value in values]
        expect(len(set(references)) == 1, "something refers to a value after DEL")
        values.clear()
        gc.collect()
        kinds = sorted({type(found).__name__ for found in gc.garbage[known:]})
    finally:
        gc.set_debug(flags)
        del gc.garbage[known:]
    expect(not kinds, f"DEL leaves reference cycles of {', '.join(kinds)}")


def _on_source(check: Callable[[Subject, Node], None]) -> Callable[[Subject], None]:
    return lambda subject: check(subject, subject.source())


CHECKS: dict[str, Callable[[Subject], None]] = {
    "dump": _on_source(_dump),
    "reload": _on_source(_reload),
    "aof": _on_source(_aof),
    "full sync": _on_source(_full_sync),
    "migration": _on_source(_migration),
    "copy": _on_source(_copy),
    "write during snapshot": _on_source(_write_during_snapshot),
    "empty value": _empty_value,
    "memory": _memory,
    "leaks": _leaks,
}
