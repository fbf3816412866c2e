"""The optional states of a client: muted, blocked, subscribed or tracking keys.

A `Session` holds these records. Most of the code that acts on them is in `clients/`.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from dataclasses import field
from enum import Enum
from typing import Protocol

from shoal.node.resp.parser import Arguments
from shoal.node.resp.replies import Reply
from shoal.support.lazy_dataclasses import dataclass

INVALIDATION_CHANNEL = b"__redis__:invalidate"
"""The channel on which a RESP2 client receives invalidations that are redirected to it."""


class ReplyMode(Enum):
    """The mode set by CLIENT REPLY."""

    ON = "on"
    OFF = "off"
    SKIP = "skip"
    SKIP_NEXT = "skip_next"

    __hash__ = object.__hash__  # that of `Enum` is written in Python


class BlockReason(Enum):
    """Why a client is blocked. INFO and CLIENT LIST do not distinguish the reasons."""

    PAUSE = "pause"
    """The command has not run, and is tried again after a pause or a delay."""
    OUTAGE = "outage"
    """The shard cannot serve or confirm the command at the moment."""
    WAIT = "wait"
    MIGRATE = "migrate"
    """The command has not run, and waits for MIGRATE or a slot migration."""
    SETSLOT = "setslot"
    FAILOVER = "failover"
    RUNTIME = "runtime"
    """The runtime does I/O for the command, as for SAVE or MIGRATE."""
    KEYS = "keys"
    SCRIPT = "script"
    SHARDS = "shards"
    """Other nodes have yet to answer a query, or to store a change of the shared state."""
    STEPS = "steps"
    """A long command runs in slices, between those of other clients."""
    FORWARDED = "forwarded"
    """A client of the proxy waits until its earlier commands are answered."""

    __hash__ = object.__hash__  # that of `Enum` is written in Python


@dataclass(slots=True)
class Blocked:
    """The state of a blocked client. `retry` is a held command that runs once the client is unblocked.

    `on_timeout` returns the reply for a timeout. CLIENT UNBLOCK can end only waits that have one, which
    excludes pauses and work that the runtime does.
    """

    reason: BlockReason
    deadline_ms: int | None = None
    retry: Arguments | None = None
    on_timeout: Callable[[], Reply] | None = None
    argv: Arguments = field(default_factory=list)
    """The command that blocked."""

    def end(self) -> None:
        """Called when the wait ends for any reason."""


@dataclass(slots=True)
class AwaitsMajority(Blocked):
    """The wait of a client until a majority of the nodes has its change of users, functions or directives."""

    must_close: bool = False
    """Whether its user has gone meanwhile. It still gets its reply."""


class Forwarded(Protocol):
    """The commands of a plain client that other nodes have yet to answer. See `plain/client.py`.

    A plain client has no cluster support, so this node is its proxy. The proxy is told of the client's EOF
    (`input_ended`), of a change of its state, of the list pops that it has received, and of its closing
    (`end`). After `pause`, it starts no command until all earlier ones are answered.
    """

    has_received_all: bool
    """Whether the client has closed its connection after every reply was delivered."""

    @property
    def is_waiting(self) -> bool: ...

    @property
    def is_owed_write_reply(self) -> bool: ...

    @property
    def is_owed_reply(self) -> bool: ...

    def input_ended(self) -> None: ...

    def disconnect(self, reason: str) -> None: ...

    def session_changed(self) -> None: ...

    def pause(self) -> None: ...

    def pops_received(self, count: int) -> None: ...

    def end(self) -> None: ...


class UpstreamConnection(Protocol):
    """A connection on which this node forwards such commands. See `plain/upstream.py`.

    `receive` takes the primary's replies, and returns whether handling them has run Python code.
    """

    def opened(self) -> None: ...

    def receive(self, data: bytes) -> bool: ...

    def close(self, reason: str) -> None: ...


class Kind(Enum):
    """A kind of subscription. The value is the prefix of its messages, as in `psubscribe` and `pmessage`."""

    CHANNEL = b""
    PATTERN = b"p"
    SHARD = b"s"

    __hash__ = object.__hash__


_CHANNEL, _PATTERN, _SHARD = Kind


class Subscriptions:
    """One client's subscriptions, oldest first."""

    __slots__ = ("names",)

    def __init__(self) -> None:
        self.names: dict[Kind, dict[bytes, None]] = {_CHANNEL: {}, _PATTERN: {}, _SHARD: {}}


@dataclass(slots=True, eq=False)
class Tracker:
    """The CLIENT TRACKING state of one client."""

    client_id: int
    redirect: int = 0
    """The ID of the client that receives the invalidations instead, or 0."""
    prefixes: set[bytes] | None = None
    """The prefixes in BCAST mode, otherwise None."""
    opt_in: bool = False
    """Track only the reads that follow CLIENT CACHING YES."""
    opt_out: bool = False
    """Track all reads except those that follow CLIENT CACHING NO."""
    no_loop: bool = False
    """Send no invalidations for the client's own writes."""
    caching: bool = False
    """CLIENT CACHING was given for the next command or transaction."""
    is_broken: bool = False
    """An invalidation was lost because the redirect target had disconnected."""
    pending: list[list[bytes] | None] = field(default_factory=list)
    """The keys of each invalidation that the client's running command has caused. None stands for all."""
    alone: tuple[int, ...] = ()
    """Just this client's ID. All keys that only it has read share this object."""

    def __post_init__(self) -> None:
        self.alone = (self.client_id,)

    @property
    def remembers(self) -> bool:
        """Whether the keys that the client reads now are tracked."""
        if self.prefixes is not None:
            return False
        return self.caching if self.opt_in else not (self.opt_out and self.caching)


@dataclass(slots=True, eq=False)
class UnreceivedPops:
    """The numbers of a client's remembered pops. See `writes/pop_log.py`."""

    latest: list[int]
    """The pops since the client's last input."""
    earlier: deque[tuple[int, list[int]]]
    """The pops before that input. Their replies have left once this much of `queued_bytes` is sent."""
    queued_bytes: int = 0
    """All output since the first of these pops."""
    were_discarded: bool = False
    """Whether their replies may have been dropped, because the client has gone."""
