"""The workload of planned operations: clients add data and remove it again, so that shards become empty.

Each slot has one producer and one consumer. The producer pushes unique values to a backlog, to a live queue,
and to keys of their own. It also pops the backlog and deletes those keys. The consumer blocks on the live
queue. Every key is a list, so the final data is read as in other rounds.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from enum import StrEnum
from itertools import count
from random import Random

from shoal.cli.errors import ReplyError
from shoal.cli.network.replies import Reply
from shoal.cli.torture.history import History, Operation, Outcome
from shoal.cli.torture.workload import KeyRequest
from shoal.cluster.slots import key_slot

CYCLE_SECONDS = 16.0
FILL_SECONDS = 9.0
"""All producers add data in this first part of each cycle, and only remove data in the rest."""
_BLOCK_SECONDS = b"1"


class Action(StrEnum):
    PUSH = "push"
    POP = "pop"
    BLOCKING_POP = "blocking pop"
    CREATE = "creation"
    """A push to a new key, which gets no other value."""
    DELETE = "deletion"


@dataclass(frozen=True, slots=True)
class QueueRequest(KeyRequest):
    action: Action


def queue_request(action: Action, key: bytes) -> QueueRequest:
    return QueueRequest(True, (key,), key_slot(key), action)


@dataclass(slots=True, eq=False)
class QueueOperation(Operation):
    """One attempt at a `QueueRequest`."""

    action: Action = Action.PUSH
    popped: bytes | None = None
    has_deleted: bool = False

    @property
    def key(self) -> bytes:
        return self.request.keys[0]

    @property
    def adds(self) -> bool:
        return self.action in (Action.PUSH, Action.CREATE)

    @property
    def is_read(self) -> bool:
        """Whether this is a pop or a deletion that found nothing."""
        has_changed = self.adds or self.has_deleted or self.popped is not None
        return self.outcome is Outcome.ACKNOWLEDGED and not has_changed

    def commands(self) -> list[tuple[bytes, ...]]:
        match self.action:
            case Action.POP:
                return [(b"LPOP", self.key)]
            case Action.BLOCKING_POP:
                return [(b"BLPOP", self.key, _BLOCK_SECONDS)]
            case Action.DELETE:
                return [(b"DEL", self.key)]
        return [(b"RPUSH", self.key, self.value)]

    def store_result(self, reply: Reply) -> bool:
        """Store the result of a successful command. Returns False if the reply has the wrong form."""
        match self.action, reply:
            case (Action.PUSH | Action.CREATE, int()) | (Action.POP | Action.BLOCKING_POP, None):
                pass
            case (Action.POP, bytes() as value) | (Action.BLOCKING_POP, [_, bytes() as value]):
                self.popped = value
            case Action.DELETE, int():
                self.has_deleted = reply == 1
            case _:
                return False
        return True

    def describe_request(self) -> str:
        key = self.key.decode()
        if self.adds:
            return f"push of {self.number} to {key}"
        if self.popped is not None:
            return f"{self.action} of {self.popped.decode(errors='replace')} from {key}"
        return f"{self.action} of {key}{', which found nothing,' if self.is_read else ''}"


class QueueHistory(History):
    """The operations of all producers and consumers."""

    def __init__(self) -> None:
        super().__init__()
        self.undeleted: defaultdict[int, dict[bytes, None]] = defaultdict(dict)
        """For each slot, the created keys that may still exist, the oldest first."""

    def invoke(self, request: KeyRequest, client: int, node: str, now: float) -> QueueOperation:
        assert isinstance(request, QueueRequest)
        operation = QueueOperation(len(self.operations), request, client, node, now, action=request.action)
        self.operations.append(operation)
        if operation.action is Action.CREATE:
            self.undeleted[request.slot][operation.key] = None
        return operation

    def complete(self, operation: Operation, replies: Sequence[Reply], now: float) -> None:
        assert isinstance(operation, QueueOperation)
        super().complete(operation, replies, now)
        (reply,) = replies
        if isinstance(reply, ReplyError) and reply.code == "UNBLOCKED":
            operation.outcome = Outcome.FAILED
        is_deleted = operation.action is Action.DELETE and operation.outcome is Outcome.ACKNOWLEDGED
        was_never_created = operation.action is Action.CREATE and operation.outcome is Outcome.FAILED
        if is_deleted or was_never_created:
            self.undeleted[operation.request.slot].pop(operation.key, None)

    def store_results(self, operation: Operation, results: list[Reply]) -> bool:
        assert isinstance(operation, QueueOperation)
        return operation.store_result(results[0])


class Producer:
    """The requests of a slot's only client that adds data."""

    def __init__(self, random: Random, tag: bytes, history: QueueHistory, clock: Callable[[], float]) -> None:
        self._random = random
        self._clock = clock
        self._undeleted = history.undeleted[key_slot(tag)]
        self._backlog = b"{%s}backlog" % tag
        self._live_queue = _live_queue(tag)
        self._new_keys = (b"{%s}%d" % (tag, number) for number in count())

    def next_request(self) -> QueueRequest:
        draw = self._random.random()
        if self._clock() % CYCLE_SECONDS < FILL_SECONDS:
            if draw < 0.3:
                return queue_request(Action.CREATE, next(self._new_keys))
            if draw < 0.5:
                return queue_request(Action.PUSH, self._backlog)
            if draw < 0.8:
                return queue_request(Action.PUSH, self._live_queue)
        if self._undeleted and self._random.random() < 0.6:
            return queue_request(Action.DELETE, next(iter(self._undeleted)))
        return queue_request(Action.POP, self._backlog)


class Consumer:
    """The requests of a client that waits for jobs. It is blocked most of the time."""

    def __init__(self, tag: bytes) -> None:
        self._request = queue_request(Action.BLOCKING_POP, _live_queue(tag))

    def next_request(self) -> QueueRequest:
        return self._request


def _live_queue(tag: bytes) -> bytes:
    return b"{%s}live" % tag
