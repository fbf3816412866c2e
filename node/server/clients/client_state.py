"""The optional states of a client: muted, blocked, subscribed or tracking keys.

A `Session` holds these records. The other modules of this package act on them.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from enum import Enum
from functools import cached_property

from shoal.node.resp.parser import Arguments
from shoal.node.resp.replies import Push, Reply
from shoal.node.resp.writer import encode

INVALIDATION_CHANNEL = b"__redis__:invalidate"
"""Where a client that speaks RESP2 hears of the keys of those who redirect to it."""


class ReplyMode(Enum):
    """CLIENT REPLY: whether answers are sent, and if not, whether that ends after one command."""

    ON = "on"
    OFF = "off"
    SKIP = "skip"
    SKIP_NEXT = "skip_next"


class BlockReason(Enum):
    """Why a client's next command waits; INFO and CLIENT LIST count them together."""

    PAUSE = "pause"
    WAIT = "wait"
    MIGRATE = "migrate"
    RUNTIME = "runtime"
    KEYS = "keys"
    SCRIPT = "script"


@dataclass(slots=True)
class Blocked:
    """A client whose next command waits. `retry` are run again at the end, if there are any.

    `on_timeout` gives the reply when time is up. A wait that has one may be ended by CLIENT UNBLOCK; the
    others (a pause, work the runtime does) end by themselves.
    """

    reason: BlockReason
    deadline_ms: int | None = None
    retry: Arguments | None = None
    on_timeout: Callable[[], Reply] | None = None
    argv: Arguments = field(default_factory=list)
    """The command that waits."""

    def end(self) -> None:
        """The wait is over, whatever ended it."""


class Kind(Enum):
    """What a client can listen to. The value is how the words about it begin: `psubscribe`, `pmessage`."""

    CHANNEL = b""
    PATTERN = b"p"
    SHARD = b"s"


class Subscriptions:
    """What one client listens to, in the order in which it asked."""

    __slots__ = ("names",)

    def __init__(self) -> None:
        self.names: dict[Kind, dict[bytes, None]] = {kind: {} for kind in Kind}

    def count(self, kind: Kind) -> int:
        """How many the client is told it has: channels and patterns together, shard channels apart."""
        names = self.names
        if kind is Kind.SHARD:
            return len(names[Kind.SHARD])
        return len(names[Kind.CHANNEL]) + len(names[Kind.PATTERN])

    @property
    def is_empty(self) -> bool:
        return not any(self.names.values())


class Invalidation:
    """Keys that have changed (None: all there were), encoded once per protocol for whoever is told."""

    def __init__(self, keys: list[bytes] | None) -> None:
        self.keys = keys

    @cached_property
    def push(self) -> bytes:
        """For a client that speaks RESP3."""
        return encode(Push([b"invalidate", self.keys]), 3)

    @cached_property
    def message(self) -> bytes:
        """For a subscriber that speaks RESP2."""
        return encode([b"message", INVALIDATION_CHANNEL, self.keys], 2)


@dataclass(slots=True, eq=False)
class Tracker:
    """A client that has its keys tracked, and how."""

    client_id: int
    redirect: int = 0
    """The id of the client that is told in its place; 0: none."""
    prefixes: set[bytes] | None = None
    """BCAST: which keys it wants to hear of."""
    opt_in: bool = False
    """Only what is read right after CLIENT CACHING YES is remembered."""
    opt_out: bool = False
    """All but what is read right after CLIENT CACHING NO is remembered."""
    no_loop: bool = False
    """It need not be told of its own changes."""
    caching: bool = False
    """CLIENT CACHING was given for the next command or transaction."""
    is_broken: bool = False
    """There was something to tell, and the client redirected to is gone."""
    pending: list[Invalidation] = field(default_factory=list)
    """What its own running command has invalidated."""
    alone: frozenset[int] = frozenset()
    """The holders of a key that it alone has read: one object for all of these keys."""

    def __post_init__(self) -> None:
        self.alone = frozenset([self.client_id])

    @property
    def remembers(self) -> bool:
        """Whether what the client reads now is to be remembered."""
        if self.prefixes is not None:
            return False
        return self.caching if self.opt_in else not (self.opt_out and self.caching)
