"""The actors that run the workload of `shoal torture`, and the checks of their history."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from hashlib import sha1
from itertools import islice
from typing import Any

from shoal.cli.errors import ReplyError
from shoal.cli.torture.checkers import Anomaly, check
from shoal.cli.torture.history import Operation, Outcome
from shoal.cli.torture.workload import KeyRequest, Workload
from tests.sim.checkers import Violation
from tests.sim.nodes.client import Command
from tests.sim.nodes.node import Node
from tests.sim.plain.actor import Actor, Place, Stage, Steps, is_error

LYING_SCRIPT = "return redis.error_reply('MOVED to length ' .. redis.call('RPUSH', KEYS[1], ARGV[1]))"
"""It writes, and then looks like a redirect."""
_DIGEST = sha1(LYING_SCRIPT.encode()).hexdigest()


class Lists:
    """The requests for each place, which all its actors share, and where their values have appeared."""

    def __init__(self, stage: Stage, places: Sequence[Place]) -> None:
        self._workloads = {place: Workload(stage.rng, [b""], read_share=0.3) for place in places}
        self.place_of: dict[bytes, Place] = {}
        self.holders: defaultdict[bytes, set[Node]] = defaultdict(set)
        """The nodes that have ever had a value."""
        self.first_turn: dict[bytes, int] = {}
        self._turns = 0
        self._observed: dict[tuple[Node, bytes], tuple[object, int]] = {}

    def observe(self, node: Node) -> None:
        """Call this after each turn of any node."""
        self._turns += 1
        databases = node.server.keyspace.databases
        for key, place in self.place_of.items():
            if (values := databases[place.database].stored(key)) is None:
                continue
            former, length = self._observed.get((node, key), (None, 0))
            if values is not former or len(values) != length:
                self._observed[node, key] = values, len(values)
                for value in islice(values, length if values is former else 0, None):
                    self.holders[value].add(node)
                    self.first_turn.setdefault(value, self._turns)

    def next_request(self, place: Place) -> KeyRequest:
        request = self._workloads[place].next_request()
        keys = tuple(place.key(key.decode().removeprefix("{}")) for key in request.keys)
        self.place_of |= dict.fromkeys(keys, place)
        return KeyRequest(request.is_write, keys, place.slot)

    def next_append(self, place: Place) -> KeyRequest:
        request = self.next_request(place)
        return replace(request, is_write=True, keys=request.keys[:1])


class _ListActor(Actor):
    def __init__(self, stage: Stage, places: Sequence[Place], lists: Lists) -> None:
        super().__init__(stage, places)
        self.lists = lists

    def invoke(self, request: KeyRequest) -> Operation:
        stage = self.stage
        stage.episode_of.append(stage.episode)
        return stage.history.invoke(request, self.connection, self.entry.host, stage.now / 1000)

    def complete(self, operation: Operation, replies: list[Any]) -> None:
        """On the plain port, every error says that nothing has run."""
        self.stage.history.complete(operation, replies, self.stage.now / 1000)
        if is_error(replies[-1]):
            operation.outcome = Outcome.FAILED
        elif operation.outcome is not Outcome.ACKNOWLEDGED:
            raise Violation(f"mismatch: {self} got {replies} for the {operation}")


class Appender(_ListActor):
    """Sends pipelines of appends, reads, transactions and scripts, with commands for the entry in between."""

    _script_known_on = 0

    def work(self) -> Steps:
        usual = self.rng.choice(self.places)
        parts = [self._next_part(usual) for _ in range(self.rng.randint(1, 6))]
        left = iter((yield [command for commands, _ in parts for command in commands]))
        for commands, operations in parts:
            replies = list(islice(left, len(commands)))
            if len(replies) == len(commands):
                self._read(commands, operations, replies)

    def _next_part(self, usual: Place) -> tuple[list[Command], list[Operation]]:
        rng, choice = self.rng, self.rng.random()
        place = rng.choice([usual, rng.choice(self.places)])
        if choice < 0.05:
            return [("ECHO", b"%d" % rng.getrandbits(32))], []
        if choice < 0.15 and len(self.places) > 1:  # a transaction that is split
            writes = [self.invoke(self.lists.next_append(each)) for each in rng.sample(self.places, 2)]
            return [("MULTI",), *writes[0].commands(), *writes[1].commands(), ("EXEC",)], writes
        if 0.15 <= choice < 0.25:
            write = self.invoke(self.lists.next_append(place))
            call = (
                ("EVALSHA", _DIGEST) if self._script_known_on == self.connection else ("EVAL", LYING_SCRIPT)
            )
            self._script_known_on = self.connection
            return [(*call, 1, *write.request.keys, write.value)], [write]
        operation = self.invoke(self.lists.next_request(place))
        return [*operation.commands()], [operation]

    def _read(self, commands: list[Command], operations: list[Operation], replies: list[Any]) -> None:
        last = replies[-1]
        if not operations:
            if last != commands[0][1]:
                raise Violation(f"mismatch: {self} got {last} for {commands}")
        elif len(operations) > 1:
            for operation, reply in zip(
                operations, last if isinstance(last, list) else [last] * 2, strict=True
            ):
                self.complete(operation, [reply])
        elif isinstance(last, ReplyError) and not is_error(last):
            self.complete(operations[0], [int(str(last).split()[3])])
        else:
            self.complete(operations[0], replies)


class Watcher(_ListActor):
    """Appends to a list only if nobody has changed it since the read."""

    def work(self) -> Steps:
        request = self.lists.next_append(self.rng.choice(self.places))
        replies = yield [("WATCH", *request.keys), ("LLEN", *request.keys)]
        if len(replies) < 2 or any(map(is_error, replies)):
            self.hang_up()
            return
        length = replies[1]
        yield self.rng.choice([0, 0, 20, 3000]) * self.stage.is_active
        if not self.is_connected:
            return
        write = self.invoke(request)
        replies = yield [("MULTI",), *write.commands(), ("EXEC",)]
        if len(replies) == 3 and replies[-1] is None:
            write.outcome = Outcome.FAILED
        elif len(replies) == 3:
            self.complete(write, replies)
            self.stage.counts["watched transactions"] += bool(write.lengths)
            if write.lengths and write.lengths != [length + 1]:
                raise Violation(
                    f"conflict: {self} has read {length}, but got {write.lengths} for the {write}"
                )


class Waiter(_ListActor):
    """Writes, and sends WAIT at once or in the next burst."""

    def work(self) -> Steps:
        write = self.invoke(self.lists.next_append(self.rng.choice(self.places)))
        if replies := (yield write.commands()):
            self.complete(write, replies)
        yield self.rng.choice([0, 5000, 5000]) * self.stage.is_active
        if write.outcome is Outcome.ACKNOWLEDGED and self.is_connected:
            self.patience_ms = self.rng.choice([10, 10, 300])
            replies = yield [("WAIT", self.rng.randint(1, 2), self.patience_ms)]
            copies = replies[0] if replies and not is_error(replies[0]) else 0
            self.stage.counts["confirmed writes"] += copies > 0
            if copies >= len(holders := self.lists.holders[write.value]):
                raise Violation(f"overstated: WAIT gave {self} {copies}, but only {holders} had the {write}")


def check_history(stage: Stage, lists: Lists, final: Mapping[bytes, list[bytes]]) -> None:
    for finding in check(stage.history, final):
        is_rough = finding.operations and stage.episode_of[finding.operations[0].number].may_lose_writes
        allowed = [Anomaly.STALE_READ, *([] if stage.is_durable else [Anomaly.LOST, Anomaly.UNDONE_READ])]
        if not (is_rough and finding.anomaly in allowed):
            raise Violation(str(finding))
    for later, earlier in _overtakers(stage.history.operations, lists, final):
        raise Violation(f"reordered: the {later} has overtaken the {earlier}")


def _overtakers(
    operations: Sequence[Operation], lists: Lists, final: Mapping[bytes, list[bytes]]
) -> Iterator[tuple[Operation, Operation]]:
    """`check` allows any order within a pipeline, because its commands overlap in time."""
    survivors = {value for values in final.values() for value in values}
    written: defaultdict[tuple[int, int], list[Operation]] = defaultdict(list)
    """By connection and slot."""
    for each in operations:
        earlier = written[each.client, each.request.slot]
        if each.value in survivors:
            if earlier and lists.first_turn[earlier[-1].value] > lists.first_turn[each.value]:
                yield each, earlier[-1]
            earlier.append(each)
        for key, values in zip(each.request.keys, each.lists, strict=False):
            seen = {operations[int(value)] for value in values}
            yield from ((write, each) for write in seen if _follows(write, each))
            yield from ((each, write) for write in earlier if key in write.request.keys and write not in seen)
    for values in final.values():
        latest: dict[int, Operation] = {}
        for write in (operations[int(value)] for value in values):
            if _follows(latest.get(write.client, write), write):
                yield latest[write.client], write
            latest[write.client] = write


def _follows(one: Operation, other: Operation) -> bool:
    return one.client == other.client and one.number > other.number
