"""What an entry does for one command, if that is more than to pass on one request and its reply."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from shoal.lazy_dataclasses import dataclass
from shoal.node.server.plain.chosen_pipelines import Request
from shoal.node.server.plain.link_pool import LinkSet
from shoal.node.server.plain.merges import Merge


@dataclass(frozen=True, slots=True)
class Timeout:
    """That of a blocking command. It also runs while the command waits for a primary."""

    ends_ms: int | None
    with_rest: Callable[[int], bytes]
    """The command with this many milliseconds as its timeout."""


@dataclass(slots=True, eq=False)
class Operation:
    requests: list[Request]
    merge: Merge = b"".join
    links: LinkSet | None = None
    """By default, those that the client's other commands take."""
    scripts: Sequence[bytes] = ()
    """The digests of the scripts that it calls."""
    timeout: Timeout | None = None
    may_block: bool = False
    """Whether it may wait for ever, so that it has to end with its client's input."""
    fallback: bytes | None = None
    """If set, a request is of no use on any other link, and gets this reply if it comes back."""
    is_pushed: bool = False
    """Whether CLIENT REPLY does not suppress its reply."""
    is_silent: bool = False
    follow_up: Callable[[list[bytes]], list[Request]] | None = None
    """Makes the next round of requests from the replies. `merge` gets those of the last round.

    Only for a command that runs alone, because the requests join the end of the client's queue.
    """
