"""Writes batches to every shard, and records their fate."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import partial
from itertools import pairwise
from typing import Any

from tests.bench.schedules.node import Node, ask_each
from tests.bench.schedules.outcome import FIRST_BATCH, Census, Outcome
from tests.bench.schedules.schedule import Kind, Schedule
from tests.bench.schedules.testbed import Command, Testbed

BATCH_EVERY_MS = 200
TIMEOUT_MS = 190
QUIET_MS = 300
"""No batch is sent this shortly before an event. Chance would decide whether a replica or a file gets it."""
CENSUS_EVERY_MS = 600
TAGS = {1: "b", 2: "ba", 3: "bca"}
"""A hash tag for each shard, by the number of shards, which have equal ranges of slots."""


def batch_times(schedule: Schedule, end_ms: int) -> list[int]:
    moments = [event.at_ms for event in schedule.events]
    moments += [event.backup_ms for event in schedule.events if event.kind is Kind.RESTORE]
    return [
        at_ms
        for at_ms in range(0, end_ms, BATCH_EVERY_MS)
        if not any(0 <= moment - at_ms <= QUIET_MS for moment in moments)
    ]


def _batches(keys: Iterable[str], age: str) -> set[tuple[str, int]]:
    """Return the shard and batch of each "new" or "old" key."""
    fields = (key.split(":") for key in keys)
    return {(shard, int(batch)) for _, shard, kind, batch in fields if kind == age}


class Workload:
    """A batch goes to the node that took the last one. If that fails, it goes to all that may lead."""

    def __init__(
        self, schedule: Schedule, end_ms: int, nodes: Sequence[Node], testbed: Testbed, outcome: Outcome
    ) -> None:
        self._nodes, self._testbed, self._outcome = nodes, testbed, outcome
        self._tags = dict(zip(schedule.shards, TAGS[len(schedule.shards)], strict=True))
        self._next_batch = dict(pairwise([*batch_times(schedule, end_ms), end_ms]))
        self.owners: dict[str, Node] = {}
        """The node that has taken each shard's latest batch, if any has."""
        self.is_served = True
        """Whether all shards have taken the latest batch whose time is up."""
        self._was_down = False
        """Whether a batch has failed since the last census."""

    def _key(self, shard: str, age: str, batch: int) -> str:
        return f"{{{self._tags[shard]}}}:{shard}:{age}:{batch}"

    def first_batch(self, shard: str) -> Command:
        """Return the command that creates the old keys. The caller must see to it that it succeeds."""
        self._outcome.shards[shard].written.add(FIRST_BATCH)
        keys = [self._key(shard, "old", batch) for batch in self._next_batch]
        keys.append(self._key(shard, "new", FIRST_BATCH))
        return ["MSET", *(word for key in keys for word in (key, "x"))]

    def step(self, at_ms: int, origin_ms: int) -> None:
        """Send what is due at this time of the schedule, which began at `origin_ms` of the testbed."""
        if at_ms in self._next_batch:
            self.is_served = at_ms == 0 or len(self.owners) == len(self._tags)
            self._was_down |= not self.is_served
            for shard in self._tags:
                self._write(shard, at_ms, origin_ms + at_ms + TIMEOUT_MS)
        if self._was_down and at_ms % CENSUS_EVERY_MS == 0:
            self._was_down = False
            running = [node for node in self._nodes if node.is_running and not node.is_starting]
            ask_each(running, [("KEYS", "*:new:*")], partial(self._take_census, at_ms), CENSUS_EVERY_MS)

    def _write(self, shard: str, batch: int, deadline_ms: int) -> None:
        record = self._outcome.shards[shard]
        record.failed[batch] = self._next_batch[batch] - batch
        commands = [("SET", self._key(shard, "new", batch), "x"), ("DEL", self._key(shard, "old", batch))]
        owner = self.owners.pop(shard, None)
        candidates = [node for node in self._nodes if self._may_join(node, shard)]

        def send(nodes: Sequence[Node]) -> None:
            for node in nodes:
                if node.is_running and (left_ms := deadline_ms - self._testbed.now_ms) > 0:
                    node.exchange(commands, partial(receive, node), left_ms)

        def receive(node: Node, replies: list[Any]) -> None:
            if replies[1:] == [1]:
                record.deleted.add(batch)
            if replies[:1] == ["OK"]:
                record.written.add(batch)
                record.served_by[batch] = node.name
                record.failed.pop(batch, None)
                self.owners[shard] = node
            elif node is owner:
                send([other for other in candidates if other is not owner])

        send([owner] if owner is not None and owner.is_running else candidates)

    def _may_join(self, node: Node, shard: str) -> bool:
        """A replica migrates to another shard only if it leaves one behind."""
        home = node.name[0]
        return home == shard or sum(other.name[0] == home for other in self._nodes) > 2

    def _take_census(self, at_ms: int, replies: dict[str, list[Any]]) -> None:
        """A running node that does not tell its keys could have any, so the census is then void."""
        if all(each and isinstance(each[0], list) for each in replies.values()):
            self._record_census(at_ms, {name: keys for name, (keys,) in replies.items()})

    def _record_census(self, at_ms: int, keys: dict[str, list[str]]) -> None:
        missing = tuple(node.name for node in self._nodes if node.name not in keys)
        present = _batches((key for each in keys.values() for key in each), "new")
        self._outcome.censuses.append(Census(at_ms, missing, frozenset(present)))

    def record_end(self, at_ms: int, keys: dict[str, list[str]]) -> None:
        """Record the keys of the primaries. A shard that serves has only those of its owner."""
        self._record_census(at_ms, keys)
        for shard, record in self._outcome.shards.items():
            holders = [self.owners[shard].name] if shard in self.owners else keys
            found = [key for name in holders for key in keys[name]]
            record.new_keys = {batch for each, batch in _batches(found, "new") if each == shard}
            record.old_keys = {batch for each, batch in _batches(found, "old") if each == shard}
