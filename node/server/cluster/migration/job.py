"""One migration as operators see it, in the reply formats of Valkey and Redis."""

from __future__ import annotations

from collections.abc import Callable, Generator
from enum import Enum
from typing import TypeAlias

from shoal.cluster.slot_sets import ranges_of
from shoal.node.resp.replies import Reply
from shoal.support.error_codes import ErrorCode
from shoal.support.lazy_dataclasses import dataclass

Steps: TypeAlias = Generator[int, None, None]
"""Work that spans turns of the event loop. Each step yields the most milliseconds until the next one."""

AT_ONCE = 0
WAIT = 100
"""The usual delay. A message or an acknowledgment ends a wait early."""


class MigrationError(Exception):
    """A transfer cannot continue. The message is shown to the operator, and tools act on the code."""

    def __init__(self, message: str, code: ErrorCode = ErrorCode.FAILED) -> None:
        super().__init__(message)
        self.code = code


class State(Enum):
    """The values are Valkey's and Redis's names for a state."""

    CONNECTING = b"connecting", b"connecting"
    SNAPSHOTTING = b"snapshotting", b"send-bulk-and-stream"
    STREAMING = b"replicating", b"send-stream"
    PAUSED = b"failover-paused", b"handoff"
    RECEIVING = b"receiving-snapshot", b"accumulate-buffer"
    CATCHING_UP = b"waiting-for-paused", b"streaming-buffer"
    REQUESTED = b"failover-requested", b"wait-stream-eof"
    GRANTED = b"failover-granted", b"takeover"
    CLEANING_UP = b"cleaning-up", b"cleaning-up"
    SUCCESS = b"success", b"completed"
    CANCELLED = b"cancelled", b"canceled"
    FAILED = b"failed", b"failed"


@dataclass(slots=True, eq=False)
class Job:
    """The status of a migration on one node. Nodes are ids, and times are Unix milliseconds."""

    name: str
    slots: int
    """A bit set."""
    source: str
    target: str
    is_export: bool
    created_ms: int
    state: State = State.CONNECTING
    outcome: State | None = None
    """The final state, once it is known. It is shown only after the cleanup."""
    message: str = ""
    error_code: ErrorCode | None = None
    """Why the job has failed, if that is its outcome."""
    obstacle: str = ""
    """What keeps the job from ending, if that needs an operator's attention."""
    disk_obstacle: str = ""
    """Set while the job waits for a kept copy, or for a snapshot that either side has failed to save."""
    is_grant_unanswered: bool = False
    """Whether this process has let the target claim the slots, and it has not replied to OUTCOME since."""
    started_ms: int = -1
    updated_ms: int = 0
    acked_ms: int = 0
    """When the other node was last heard."""
    ended_ms: int = -1
    pause_ms: int = 0
    """How long the slots were paused for the change of owner. This is a duration."""
    total_keys: int = 0
    total_bytes: int = 0
    """The memory of the slots at the start. A target knows it only if the source announces it."""
    copied_keys: int = 0
    copied_bytes: int = 0
    buffered_bytes: int = 0
    """The size of the writes that wait to be sent."""
    credentials: tuple[bytes, ...] = ()
    """The user and password for the target, if the operator gave any."""
    rate: int = 0
    """The limit on an export's bytes per second, or 0."""
    on_ended: Callable[[Job], None] | None = None
    may_retry: bool = False
    """Whether the target tries again after a failure that may pass, as it does for CLUSTER MIGRATION."""
    retries: int = 0

    def __str__(self) -> str:
        direction = f"to {self.target}" if self.is_export else f"from {self.source}"
        return f"Slot migration {self.name} ({self.slots.bit_count()} slots {direction})"

    def enter(self, state: State, now_ms: int) -> None:
        if state is not self.state:
            self.state = state
            self.updated_ms = now_ms

    def decide(self, outcome: State, message: str = "", code: ErrorCode = ErrorCode.FAILED) -> None:
        """Set the outcome, unless it is already known. `code` applies only to a failure."""
        assert outcome in (State.SUCCESS, State.CANCELLED, State.FAILED)
        if self.outcome is None:
            self.outcome = outcome
            self.message = message
            self.error_code = code if outcome is State.FAILED else None

    @property
    def awaits_retry(self) -> bool:
        """Whether an attempt has failed, and the target may make another under the same name."""
        return self.may_retry and self.error_code in (ErrorCode.NOT_READY, ErrorCode.INTERRUPTED)

    def begin_retry(self) -> None:
        """Forget the failure and the progress of the last attempt."""
        self.retries += 1
        self.outcome = None
        self.error_code = None
        self.message = ""
        self.total_bytes = 0
        self.copied_keys = 0
        self.copied_bytes = 0

    @property
    def _ranges(self) -> bytes:
        return b" ".join(b"%d-%d" % bounds for bounds in ranges_of(self.slots))

    @property
    def _explanation(self) -> bytes:
        return ". ".join(filter(None, (self.message, self.obstacle, self.disk_obstacle))).encode()

    def valkey_status(self) -> Reply:
        """An entry of CLUSTER GETSLOTMIGRATIONS. The last five fields are Shoal's."""
        return {
            b"name": self.name.encode(),
            b"operation": b"EXPORT" if self.is_export else b"IMPORT",
            b"slot_ranges": self._ranges,
            b"target_node": self.target.encode(),
            b"source_node": self.source.encode(),
            b"create_time": self.created_ms // 1000,
            b"last_update_time": (self.updated_ms or self.created_ms) // 1000,
            b"last_ack_time": (self.acked_ms or self.created_ms) // 1000,
            b"state": self.state.value[0],
            b"message": self._explanation,
            b"cow_size": 0,
            b"remaining_repl_size": self.buffered_bytes,
            b"total_keys": self.total_keys,
            b"total_bytes": self.total_bytes,
            b"copied_keys": self.copied_keys,
            b"copied_bytes": self.copied_bytes,
            b"error_code": b"" if self.error_code is None else self.error_code.value.encode(),
        }

    def redis_status(self) -> Reply:
        """An entry of CLUSTER MIGRATION STATUS.

        Redis retries whatever has "failed", so redis-cli goes on waiting. A final failure is "canceled".
        """
        is_given_up = self.state is State.FAILED and not self.awaits_retry
        state = State.CANCELLED if is_given_up else self.state
        return {
            b"id": self.name.encode(),
            b"slots": self._ranges,
            b"source": self.source.encode(),
            b"dest": self.target.encode(),
            b"operation": b"migrate" if self.is_export else b"import",
            b"state": state.value[1],
            b"last_error": self._explanation,
            b"retries": self.retries,
            b"create_time": self.created_ms,
            b"start_time": self.started_ms,
            b"end_time": self.ended_ms,
            b"write_pause_ms": self.pause_ms,
        }
