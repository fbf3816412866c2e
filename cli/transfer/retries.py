"""Tell temporary failures from permanent ones, and pace the retries. One rule serves servers and clusters."""

from __future__ import annotations

from collections.abc import Sequence

import trio

from shoal.cli.errors import CliError, ReplyError
from shoal.cli.network.replies import Reply
from shoal.cli.tasks import POLL_SECONDS
from shoal.support.error_texts import KnownError

_REDIRECTS = frozenset({"MOVED", "ASK", "TRYAGAIN", "READONLY"})
_OUTAGES = frozenset({"CLUSTERDOWN", "MASTERDOWN", "NOREPLICAS", "LOADING", "BUSY", "UNBLOCKED"})
_LONGEST_PAUSE_SECONDS = 1.0


class Backoff:
    """Growing pauses between attempts. The timeout counts from the first failure, and 0 allows no retry."""

    def __init__(self, name: str, timeout: float, *, follows_redirects: bool = True) -> None:
        self._name = name
        self._timeout = timeout
        self._follows_redirects = follows_redirects
        self.reset()

    def reset(self) -> None:
        """Start over, after progress."""
        self._deadline: float | None = None
        self._pause = POLL_SECONDS

    async def wait(self, error: CliError) -> None:
        """Pause before the next attempt, or raise if there is no point in one."""
        if not self._timeout or self._is_permanent(error):
            raise error
        if self._deadline is None:
            self._deadline = trio.current_time() + self._timeout
        if trio.current_time() >= self._deadline:
            raise CliError(f"gave up on {self._name} after {self._timeout:g} seconds: {error}") from error
        await trio.sleep(self._pause)
        self._pause = min(2 * self._pause, _LONGEST_PAUSE_SECONDS)

    def _is_permanent(self, error: CliError) -> bool:
        if not isinstance(error, ReplyError):
            return is_rejection(str(error))
        if self._follows_redirects:
            return not is_temporary(error)
        return not (is_outage(error) or error.code == "TRYAGAIN")


def is_rejection(reason: str) -> bool:
    """Whether a node is out of reach because of the login or its certificate. Waiting would not help."""
    rejections = (KnownError.LOGIN_REFUSED, KnownError.PASSWORD_MISMATCH, KnownError.BAD_CERTIFICATE)
    return any(each.matches(reason) for each in rejections)


def temporary_error(replies: Sequence[Reply]) -> ReplyError | None:
    """Return the first reply that is a redirect, or reports an outage."""
    for reply in replies:
        if isinstance(reply, ReplyError) and is_temporary(reply):
            return reply
    return None


def is_temporary(error: ReplyError) -> bool:
    return error.code in _REDIRECTS or is_outage(error)


def is_outage(error: ReplyError) -> bool:
    return error.code in _OUTAGES or KnownError.TOO_MANY_CLIENTS.matches(error)


def raise_outage(*replies: Reply) -> None:
    """Raise a reply that reports an outage. Call this before you take an error for a missing command."""
    for reply in replies:
        if isinstance(reply, ReplyError) and is_outage(reply):
            raise reply
