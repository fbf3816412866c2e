"""Decides what becomes of a plain client's commands after its EOF.

How it arises: a client times out, closes its connection, and repeats its call on another. Or it closes only
its output after a pipeline, and reads on. Both send the same EOF.
Why it matters: the first one's call would run once for each attempt. The second one needs all its replies.
The rule is that of one server: after EOF, commands go on until one has to *wait*. That one never runs, nor
does any behind it. A command waits if its slot has no primary, or if a primary hands it back and names no
other node. It has also waited if its entry hung for long enough to fail. To follow a redirect or to open a
link is no wait.

A node that is silent tells nothing, so there the clock decides:

- An EOF that comes `PROMPT_MS` after the last input and progress is *late*. No request leaves after it.
  If all are answered, the replies settle the matter: a client that has gone answers them with a reset.
- After a prompt EOF, a command that could still be withdrawn gets `SILENCE_MS` to make progress.
"""

from __future__ import annotations

from shoal.node.server.plain.forwarding import Forwarding
from shoal.node.server.state.session import Session

PROMPT_MS = 100
SILENCE_MS = 1000


class HangUp:
    def __init__(self, forwarding: Forwarding, session: Session) -> None:
        self._forwarding, self._session = forwarding, session
        self.is_at_eof = self.is_late = False
        self.has_waited = False
        """Whether one of the client's present requests has."""
        self.progress_ms = 0

    def input_ended(self, *, is_stuck: bool) -> None:
        session = self._session
        self.is_at_eof = True
        self.is_late = (
            is_stuck and session.steady_ms - max(session.last_seen_ms, self.progress_ms) >= PROMPT_MS
        )
        self.has_waited |= session.last_seen_ms < self._forwarding.resumed_ms + PROMPT_MS

    @property
    def forbids_sending(self) -> bool:
        """The EOF may still be unread, because this process has stalled or the client has sent much."""
        return self.is_late or (self.has_waited and self._forwarding.context.has_hung_up(self._session))
