"""How an atomic slot migration waits for another node. These functions raise MigrationError.

Those that wait are generators, which yield the most milliseconds until their next step.
"""

from __future__ import annotations

from collections.abc import Callable, Generator

from shoal.node.server.cluster.migration.job import WAIT, MigrationError, Steps
from shoal.node.server.cluster.peer_links import PeerLink, reply_timeout_ms
from shoal.node.server.state.link_login import DENIALS
from shoal.support.error_codes import ErrorCode, split_code
from shoal.support.error_texts import code_of_migration_failure


def check(link: PeerLink) -> None:
    """Raise MigrationError if the connection or the peer has failed."""
    if link.error is not None:
        raise MigrationError(f"Connection lost to {link.peer.id}: {link.error}", ErrorCode.INTERRUPTED)
    if link.peer.fail:
        raise MigrationError(f"Connection lost to {link.peer.id}: the node has failed", ErrorCode.INTERRUPTED)


def await_login(link: PeerLink) -> Steps:
    """Wait until the peer has accepted the login that a new link sends by itself."""
    yield from _wait(link, lambda: not link.login.awaited_replies)
    if link.login.refusal:
        code = ErrorCode.DENIED if link.login.refusal.startswith(DENIALS) else ErrorCode.NOT_READY
        raise MigrationError(f"Failed to AUTH to {link.peer.id}: {link.login.refusal}", code)


def call(link: PeerLink, command: bytes) -> Generator[int, None, object]:
    """Send a command and return its reply, which may be an error."""
    link.send(command)
    yield from _wait(link, lambda: link.input)
    return link.input.popleft()


def refusal(context: str, message: str) -> MigrationError:
    """Build the error for a peer's refusal, with the code that the peer has appended to it."""
    text, code = split_code(message)
    text = f"{context}: {text[:200]}"
    return MigrationError(text, code or code_of_migration_failure(text))


def _wait(link: PeerLink, is_done: Callable[[], object]) -> Steps:
    """Wait until `is_done`. Raises MigrationError if the link or the peer fails, or after a reply timeout."""
    keyspace = link.context.keyspace
    deadline_ms = keyspace.steady_ms + reply_timeout_ms(link.context)
    while not is_done():
        if keyspace.steady_ms > deadline_ms:
            link.closed("no reply in time")
        check(link)
        yield WAIT
