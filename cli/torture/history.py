"""Record what the clients sent and what the nodes replied."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from dataclasses import dataclass
from enum import StrEnum

from shoal.cli.errors import ReplyError
from shoal.cli.network.replies import Reply
from shoal.cli.torture.workload import KeyRequest

NEVER = sys.maxsize
REDIRECTS = ("MOVED", "ASK")
_REFUSALS = frozenset(
    "ASK BUSY CLUSTERDOWN EXECABORT LOADING MASTERDOWN MISCONF MOVED NOREPLICAS OOM READONLY TRYAGAIN".split()  # noqa: SIM905
)
"""The errors that promise that the command did not run. Any other error leaves the outcome unknown."""


class Outcome(StrEnum):
    ACKNOWLEDGED = "acknowledged"
    FAILED = "failed"
    UNKNOWN = "unknown"


@dataclass(slots=True, eq=False)
class Operation:
    """One attempt at a request. A retry is a new operation with a new value."""

    number: int
    """The index in the history, which is in the order of invocation."""
    request: KeyRequest
    client: int
    node: str
    invoked: float
    completed: float | None = None
    outcome: Outcome = Outcome.UNKNOWN
    precedes: int = NEVER
    """Operations from this number on began after the acknowledgment. Times cannot tell: they may tie."""
    is_confirmed: bool = False
    """Whether WAIT confirmed the write. The client sets this."""
    error: str = ""
    lengths: Sequence[int] = ()
    """For an acknowledged write, the new length of each list."""
    lists: Sequence[list[bytes]] = ()
    """For an acknowledged read, the contents of each list."""
    ends_before: int = NEVER
    """An unknown outcome was decided before the operation with this number began. The client sets this."""

    @property
    def is_read(self) -> bool:
        return not self.request.is_write

    @property
    def value(self) -> bytes:
        """The value that a write appends."""
        return b"%d" % self.number

    def commands(self) -> list[tuple[bytes, ...]]:
        """Return the commands to send as one pipeline."""
        commands: list[tuple[bytes, ...]]
        if self.request.is_write:
            commands = [(b"RPUSH", key, self.value) for key in self.request.keys]
        else:
            commands = [(b"LRANGE", key, b"0", b"-1") for key in self.request.keys]
        return commands if len(commands) == 1 else [(b"MULTI",), *commands, (b"EXEC",)]

    def describe_request(self) -> str:
        action = f"append of {self.number} to" if self.request.is_write else "read of"
        return f"{action} {b' and '.join(self.request.keys).decode()}"

    def __str__(self) -> str:
        outcome = "confirmed by WAIT" if self.is_confirmed else self.outcome
        error = f" ({self.error})" if self.error else ""
        return f"{self.describe_request()} on {self.node} at {self.invoked:.3f}: {outcome}{error}"


class History:
    """All operations of all clients. An operation that is never completed has an unknown outcome."""

    def __init__(self) -> None:
        self.operations: list[Operation] = []

    def invoke(self, request: KeyRequest, client: int, node: str, now: float) -> Operation:
        """Begin an operation. Call this before its commands are sent."""
        operation = Operation(len(self.operations), request, client, node, now)
        self.operations.append(operation)
        return operation

    def complete(self, operation: Operation, replies: Sequence[Reply], now: float) -> None:
        """Record the replies to all of `operation.commands()`."""
        operation.completed = now
        last = replies[-1]
        if isinstance(last, ReplyError):
            # In a transaction, the first error is the cause, such as a redirect.
            operation.error = str(next(reply for reply in replies if isinstance(reply, ReplyError)))
            if last.code in _REFUSALS:
                operation.outcome = Outcome.FAILED
        elif self.store_results(operation, last if len(replies) > 1 and isinstance(last, list) else [last]):
            operation.outcome = Outcome.ACKNOWLEDGED
            operation.precedes = len(self.operations)
        else:
            operation.error = f"unexpected reply {last!r:.80}"

    def used_keys(self) -> list[bytes]:
        """Return the keys whose final contents the checkers need."""
        return list({key: None for operation in self.operations for key in operation.request.keys})

    def store_results(self, operation: Operation, results: list[Reply]) -> bool:
        """Store the results in the operation. Return whether each key has one of the right type."""
        if operation.request.is_write:
            operation.lengths = [result for result in results if isinstance(result, int)]
        else:
            operation.lists = [values for values in map(list_values, results) if values is not None]
        return len(operation.lengths or operation.lists) == len(operation.request.keys)


def list_values(reply: Reply) -> list[bytes] | None:
    """Return the values in a reply to LRANGE, or None for any other reply."""
    if not isinstance(reply, list):
        return None
    values = [item for item in reply if isinstance(item, bytes)]
    return values if len(values) == len(reply) else None
