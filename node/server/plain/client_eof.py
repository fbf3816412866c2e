"""Decides what becomes of a proxy client's commands after its EOF.

How it arises: a client times out, closes its connection, and repeats its call on another. Or it sends a
pipeline and closes without reading, or closes only its output and reads on. All send the same EOF.
Why it matters: the first one's call would run once for each attempt. The others need all their commands run.
The rule is that of one server: after EOF, commands go on until one has to *wait*. That one never runs, nor
does any behind it. A command waits if its slot has no primary, or if a primary NACKs it and names no
other node. It has also waited if its proxy hung for long enough to fail. To follow a redirect, to open an
upstream or to be NACKed with an upstream's backlog is no wait.

A node that is silent tells nothing, so there the clock decides:

- An EOF that comes `PROMPT_MS` after the last input and progress is a *late EOF*. No request leaves after it,
  until a reply shows that the primary has run the command, and so the rest of the pipeline is due.
- After a prompt EOF, a command that could still be withdrawn gets `SILENCE_MS` to make progress.
- Neither clock runs while replies wait for the client to read them.
"""

from __future__ import annotations

from typing import cast

from shoal.node.server.plain.chosen_pipelines import ClientPipeline, Request
from shoal.node.server.plain.forwarding import Forwarding
from shoal.node.server.plain.upstream import Upstream
from shoal.node.server.state.session import Session

PROMPT_MS = 100
SILENCE_MS = 1000


class ClientEof:
    """What the proxy knows of one client's EOF and waits."""

    def __init__(self, forwarding: Forwarding, session: Session) -> None:
        self._forwarding = forwarding
        self._session = session
        self.is_at_eof = False
        self.is_late = False
        self.has_waited = False
        """Whether one of the client's outstanding requests has had to wait."""
        self.progress_ms = 0
        """When the client last resumed after a pause."""
        self._request_bytes_at_eof = 0
        self._first_request: Request | None = None
        self._stalls_ms = 0

    def input_ended(self, client: ClientPipeline, *, is_retrying: bool) -> None:
        """Record the EOF, and whether the client seems to have given up on a primary or on this process.

        A new upstream explains a missing reply only on the first attempt. A retry has waited elsewhere.
        """
        session = self._session
        self.is_at_eof = True
        self._request_bytes_at_eof = client.request_bytes
        upstreams = [cast(Upstream, each.upstream) for each in client.requests if each.upstream is not None]
        is_connecting = not is_retrying and any(upstream.is_new for upstream in upstreams)
        awaits_primary = bool(client.requests) and not is_connecting and not session.out_bytes
        idle_ms = session.steady_ms - max(session.last_seen_ms, self.progress_ms)
        self.is_late = awaits_primary and idle_ms >= PROMPT_MS
        was_sent_to_hung_proxy = session.last_seen_ms < self._forwarding.resumed_ms + PROMPT_MS
        self.has_waited |= was_sent_to_hung_proxy

    def note_replies(self, client: ClientPipeline) -> None:
        """Stop treating the EOF as late if a request has been answered since."""
        if not client.requests or client.request_bytes < self._request_bytes_at_eof:
            self.is_late = False

    def has_stalled(self, first_request: Request | None) -> bool:
        """Whether all calls in the last `SILENCE_MS` have named this request, and no reply was unsent.

        It is called periodically after EOF, with the client's first request if that can still be withdrawn.
        """
        now_ms = self._session.steady_ms
        if first_request is None or first_request is not self._first_request or self._session.out_bytes:
            self._first_request = first_request
            self._stalls_ms = now_ms + SILENCE_MS
        return now_ms >= self._stalls_ms

    @property
    def forbids_sending(self) -> bool:
        """Whether the client has hung up on a waiting command, so that no request may leave.

        The EOF may still be unread, because this process has stalled or the client has sent much.
        """
        return self.is_late or (self.has_waited and self._forwarding.context.has_hung_up(self._session))
