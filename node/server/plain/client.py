"""Keeps the requests of a client of the proxy in order, and decides which may be retried.

Clients share the default upstreams, and each has *dedicated* ones for commands that block or keep state. An
`Operation` makes one reply from the requests for one command. The *fast path* is compiled code that forwards
simple commands by itself.

How it arises: a node refuses a request that it cannot run now (a NACK), or the request's upstream breaks.
Why it matters: a write must not run twice, a reply must not lie, and a slot's commands must run in order.
The rules:

1. While the routes stay the same, a slot's requests take one upstream, which keeps their order.
2. When a route changes or a request is refused, the client *pauses*: it starts no command until all its
   requests are answered. It also pauses for a command that blocks or has no keys.
3. Once none is in flight, the refused requests are retried in order. The primary has skipped all that were
   behind them, so none was overtaken. One that follows a redirect goes alone. Retries wait while the client
   has many unread replies.
4. If an upstream breaks, its reads are retried. A write may have run or not, so its client is disconnected.
5. A request is retried with its user's present permissions, unless its client hung up while it waited.
6. A proxy that drains sends no further write, and unblocks the waiting pops (see `Forwarding.is_draining`).

Why it ends: a request gets its last error when `Backoff` times out. The rest of its pipeline does not wait
again. A blocking command waits until its own timeout, and a paused one for as long as on the client port.

An `Operation` with a `fallback` is valid only on its upstream, as EXEC after WATCH is, and gets that reply
instead of another route. Two NACKs never time out: `FLOW_CONTROL`, and `HELD`, as during CLIENT PAUSE.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import takewhile
from typing import cast

from shoal.cluster.effects import Level
from shoal.cluster.routing import Refusal as ClusterError
from shoal.node.resp.replies import NULL_ARRAY
from shoal.node.resp.writer import encode
from shoal.node.server.clients.client_limits import MAX_UNSENT_BYTES
from shoal.node.server.clients.client_list import UNBLOCKED
from shoal.node.server.clients.nacks import HELD
from shoal.node.server.plain.backoff import MAX_DELAY_MS, Backoff
from shoal.node.server.plain.chosen_pipelines import Request
from shoal.node.server.plain.client_eof import PROMPT_MS
from shoal.node.server.plain.client_upstreams import Watch
from shoal.node.server.plain.forwarding import Forwarding
from shoal.node.server.plain.operation import Operation
from shoal.node.server.plain.receipts import Receipts
from shoal.node.server.plain.request_sender import RequestSender, operation_of
from shoal.node.server.plain.upstream import FLOW_CONTROL, Incarnation, Refusal, Upstream
from shoal.node.server.state.client_state import Blocked, BlockReason, ReplyMode
from shoal.node.server.state.session import Session

_UNBLOCKED = b"-%b\r\n" % UNBLOCKED.encode()
_NO_OWNER = Refusal(ClusterError.UNBOUND.value.encode())
_REDIRECTS = (b"MOVED ", b"ASK ")
_UNSETTLED = b"TRYAGAIN The nodes do not agree which of them serves this slot"
"""A proxy client must never see a redirect."""


class PlainClient(RequestSender):
    """The proxy's state for one connection to the plain port."""

    def __init__(self, forwarding: Forwarding, session: Session) -> None:
        super().__init__(forwarding, session)
        self._context = forwarding.context
        self.watch: Watch | None = None
        self.on_end: Callable[[], None] = lambda: None
        self.receipts = Receipts(session)
        self.has_received_all = False
        """Whether it has closed its connection in order, which acknowledges its pops."""
        self.waited_for: list[Incarnation] = []
        """The primaries that its last WAIT asked."""
        self._backoff = Backoff(self._context)

    # --- session state -----------------------------------------------------------------------------

    def session_changed(self) -> None:
        """Disable the fast path, so that Python checks the client's session state before its next command."""
        self._may_have_changed = True
        self.fast_path_upstreams = None
        if self.requests:
            self._interrupt_blocking()

    def track_on(self, upstream: Upstream | None) -> None:
        """Record that CLIENT TRACKING is now on for `upstream`, or with None that it is off."""
        self.caching = None
        self.session_changed()
        if upstream is None:
            self.upstreams.stop_tracking()
        else:
            self.upstreams.start_tracking(upstream, self._tracking_lost)

    def _tracking_lost(self) -> None:
        self.disconnect("it may miss invalidations")

    # --- starting ----------------------------------------------------------------------------------

    def start(self, operation: Operation) -> None:
        """Queue an operation, and send each of its requests to the owner of its slot."""
        self._enqueue(operation)
        for request in operation.requests:
            self._route(request)

    def start_on(self, operation: Operation, upstreams: list[Upstream]) -> None:
        """`start` with a given upstream for each request."""
        self._enqueue(operation)
        for request, upstream in zip(operation.requests, upstreams, strict=True):
            self._send(request, upstream)

    def pops_received(self, count: int) -> None:
        """Tell the primaries that the client has received its oldest `count` pops (`at-least-once-pops`)."""
        self.receipts.received(count)

    def answer(self, reply: bytes, *, is_pushed: bool = False) -> None:
        """Reply to the running command from here, after the earlier ones.

        With `is_pushed`, as for the confirmation of SUBSCRIBE, CLIENT REPLY does not suppress it.
        """
        request = Request(b"", slot=0, may_write=False)
        request.reply = reply
        self._enqueue(Operation([request], is_pushed=is_pushed))
        self.pass_replies()

    def _enqueue(self, operation: Operation) -> None:
        """Queue an operation's requests, and apply CLIENT REPLY OFF or SKIP to its reply."""
        session = self.session
        operation.is_silent |= session.reply_mode is not ReplyMode.ON and not operation.is_pushed
        if session.reply_mode is ReplyMode.SKIP:
            session.reply_mode = ReplyMode.ON
        for request in operation.requests:
            request.operation = operation
            self.add(request)

    def _route(self, request: Request) -> None:
        """Send a request to the owner of its slot, or queue it for a retry if there is none."""
        if (node := self.forwarding.routes.owners[request.slot]) is None:
            error = self._refusals.get(request, _NO_OWNER).error
            # The last error is kept for a timeout, unless it speaks of a primary that is no longer the route.
            is_outdated = error.startswith((HELD, *_REDIRECTS))
            self._queue_for_retry(request, _NO_OWNER if is_outdated else Refusal(error))
        else:
            self._send(request, self._upstream_for(request, node))

    def part_answered(self, request: Request) -> None:
        """Take the reply to an operation's request. After the last, start its next round or reply."""
        operation = cast(Operation, request.operation)
        request.operation = None
        if request is not operation.requests[-1]:
            return
        if operation.timeout is not None and self._handle_interruption(operation, request):
            return
        replies = [cast(bytes, part.reply) for part in operation.requests]
        if operation.follow_up is not None and (requests := operation.follow_up(replies)):
            operation.requests = requests
            self.start(operation)
            return
        reply = operation.merge(replies)
        if not operation.is_silent:
            self.session.send_bytes(reply)

    # --- blocking commands -------------------------------------------------------------------------

    def unblock_locally(self, error: bytes | None) -> bool:
        """For CLIENT UNBLOCK, end a blocking command that awaits a retry. Returns whether there was one."""
        operation = None if self.in_flight else self._first_operation
        if operation is None or operation.timeout is None:
            return False
        self._fail(operation.requests, error or encode(NULL_ARRAY, self.session.resp))
        return True

    def _interrupt_blocking(self) -> None:
        """Unblock the client's blocking command after EOF, a change of user or a drain, until it returns.

        Closing its upstream instead could lose a popped element.
        """
        operation = self._first_operation
        if operation is None or operation.timeout is None:
            return
        delays_drain = self.forwarding.is_draining and self.is_owed_write_reply
        if not (self._eof.is_at_eof or self.changed_session_state() or delays_drain):
            return
        upstream = cast(Upstream, self.requests[0].upstream)
        if self.in_flight and upstream.remote_id:  # the command has left the proxy
            self._interrupted_upstream = upstream
            self.forwarding.pool.unblock(upstream)
        else:
            self._shorten_timeout(self.requests[0], operation.timeout)
        self.forwarding.call_at(self.session.steady_ms + MAX_DELAY_MS, self._interrupt_blocking)

    def _handle_interruption(self, operation: Operation, request: Request) -> bool:
        """If the proxy itself has ended a blocking command, drop or retry it, and return True.

        After EOF, one that has found nothing ends the client. One that was unblocked is sent again, so that
        it runs with the user's present permissions.
        """
        if self._eof.is_at_eof and request.reply == encode(NULL_ARRAY, self.session.resp):
            self._abandon()
            return True
        was_interrupted = self._interrupted_upstream and request.upstream is self._interrupted_upstream
        if not was_interrupted or request.reply != _UNBLOCKED:
            return False
        request.reply = None
        request.operation = operation
        self.add(request)
        self._queue_for_retry(request, Refusal(HELD))
        return True

    # --- pausing -----------------------------------------------------------------------------------

    def pause(self, held: list[bytes] | None = None) -> None:
        """Start no command until all requests are answered. `held` is the command that runs first then."""
        if self.requests and not self.is_paused:
            self.is_paused = True
            self.forwarding.blocked.block(self.session, Blocked(BlockReason.FORWARDED, retry=held))

    def drained(self) -> None:
        """Retry a paused client's refused requests, or resume it. Called once none is in flight."""
        if self.requests:
            self._schedule_retry()
            return
        self._eof.note_replies(self)
        session = self.session
        if self._eof.has_waited and self.end_if_abandoned():
            return
        self.is_paused = False
        self._backoff.request = None
        self._eof.has_waited = False
        self._eof.progress_ms = session.steady_ms
        blocked = self.forwarding.blocked.forget(session)
        if blocked is not None and blocked.retry is not None:
            session.pending.appendleft(blocked.retry)
        if session.has_input or session.parser.error is not None:
            self._context.run_later(session)

    @property
    def is_waiting(self) -> bool:
        """Whether the client has unanswered requests, or is paused."""
        return bool(self.requests) or self.is_paused

    @property
    def is_owed_write_reply(self) -> bool:
        """Whether a write may have run, and its reply has yet to be passed on."""
        return any(request.may_write and request not in self._refusals for request in self.requests)

    @property
    def is_owed_reply(self) -> bool:
        """Whether it is owed the reply to a write, or to a read that is in flight and does not block."""
        operation = self._first_operation
        return self.is_owed_write_reply or bool(self.in_flight and not (operation and operation.may_block))

    @property
    def _first_operation(self) -> Operation | None:
        return operation_of(self.requests[0]) if self.requests else None

    # --- retrying ----------------------------------------------------------------------------------

    def request_refused(self, request: Request, refusal: Refusal) -> None:
        """Retry or fail a request that its upstream will not answer. It has not run, or it only reads.

        A client that tracks keys on that upstream is disconnected, because it may miss invalidations.
        """
        if request.upstream is self.upstreams.tracking:
            self._tracking_lost()
            return
        self.in_flight -= 1
        if refusal.is_final:
            request.reply = b"-%b\r\n" % refusal.error
        elif (fallback := _fallback_of(request)) is not None and refusal.error != HELD:
            request.reply = fallback
        else:
            self._queue_for_retry(request, refusal)
        self.pass_replies()

    def _queue_for_retry(self, request: Request, refusal: Refusal) -> None:
        """Keep a refused request, and pause the client so that no later command overtakes it."""
        self._refusals[request] = refusal
        if refusal is FLOW_CONTROL and request is self._backoff.request:
            self._backoff.request = None  # a delay would put it behind all others again
        self._eof.has_waited |= self._is_wait(refusal)
        self.pause()
        if not self.in_flight:
            self._schedule_retry()

    def _is_wait(self, refusal: Refusal) -> bool:
        """Whether the request must wait for a primary, rather than being redirected or merely skipped.

        After EOF, a request that has had to wait never runs (see `client_eof.py`).
        """
        if refusal.error.startswith(_REDIRECTS):
            return False
        return not refusal.is_skipped or self._backoff.is_delaying(self.requests[0])

    def _schedule_retry(self) -> None:
        """Set the timer for `retry`, after the backoff delay of the first request."""
        due_ms = self._backoff.next_attempt_ms(self.requests[0], self.request_bytes)
        self.forwarding.call_at(due_ms, self.retry)

    def retry(self) -> None:
        """Resend the refused requests in order, or fail them if the first has timed out."""
        waiting = [request for request in self.requests if request.reply is None]
        if self.in_flight or not waiting or not self._is_ready_for_replies():
            return
        first = waiting[0]
        refusal = self._refusals[first]
        if (reply := self._reply_if_expired(first, refusal)) is not None:
            self._fail(waiting, reply)
            return
        if self._is_held_by_drain(waiting):
            self.forwarding.call_at(self.session.steady_ms + MAX_DELAY_MS, self.retry)
            return
        buffered_bytes = sum(len(request.reply or b"") for request in self.requests)
        if buffered_bytes > MAX_UNSENT_BYTES:  # resend only those that hold back the buffered replies
            waiting = list(takewhile(lambda request: request.reply is None, self.requests))
        if refusal is FLOW_CONTROL:
            del waiting[self.window :]  # the large replies have shrunk it
        self._backoff.attempts += 1
        session_state = self.changed_session_state()
        # A late PLAIN-UNBLOCK would end the retry too, if that took the interrupted upstream.
        if session_state is not None or self._interrupted_upstream is not None:
            self.switch_upstreams(session_state or self.upstreams.session_state)
            if not self.requests:  # it was tracking on the old upstreams
                return
        # The primary has named the node to try, as with MOVED or ASK. The first request goes there alone.
        if refusal.node is not None and not refusal.node.is_failing and _fallback_of(first) is None:
            redirected = self._upstream_for(first, refusal.node)
            self._send(first, redirected, asking=refusal.error.startswith(b"ASK "))
            return
        self._resend(waiting)

    def _is_held_by_drain(self, waiting: list[Request]) -> bool:
        """Whether refused writes must stay here. They may go if they hold back the reply to another write."""
        if not self.forwarding.is_draining or self.is_owed_write_reply:
            return False
        return any(request.may_write for request in waiting)

    def _resend(self, waiting: list[Request]) -> None:
        """Reroute the requests. One with a fallback stays on its upstream, or else gets that reply."""
        for request in waiting:
            if (fallback := _fallback_of(request)) is None:
                self._route(request)
            elif cast(Upstream, request.upstream).is_closed:
                del self._refusals[request]
                request.reply = fallback
            else:
                self._send(request, cast(Upstream, request.upstream))
        if waiting[0].reply is not None:
            self.pass_replies()

    def _is_ready_for_replies(self) -> bool:
        """Whether the client still reads. If not, this disconnects it or schedules `retry` again."""
        self._eof.note_replies(self)
        if self.end_if_abandoned():
            return False
        if self.session.out_bytes > MAX_UNSENT_BYTES:
            self._backoff.restart_timeout()
            self.forwarding.call_at(self.session.steady_ms + MAX_DELAY_MS, self.retry)
            return False
        return True

    def _reply_if_expired(self, request: Request, refusal: Refusal) -> bytes | None:
        """Return the final reply of a refused request that has timed out, or None if it may be retried."""
        session = self.session
        error = refusal.error
        now_ms = self._context.keyspace.steady_ms
        if error == HELD:
            self._backoff.restart_timeout()
            return None
        if (operation := operation_of(request)) is not None and operation.timeout is not None:
            ends_ms = operation.timeout.ends_ms
            return None if ends_ms is None or now_ms < ends_ms else encode(NULL_ARRAY, session.resp)
        is_same_outage = self._backoff.is_outage_known and self._is_wait(refusal)
        if not (is_same_outage or self._backoff.has_timed_out):
            return None
        has_more = session.has_input or (session.blocked is not None and session.blocked.retry is not None)
        self._backoff.record_timeout(has_more_commands=has_more)
        return b"-%b\r\n" % (_UNSETTLED if error.startswith(_REDIRECTS) else error)

    def _fail(self, requests: list[Request], reply: bytes) -> None:
        """Give up on the refused requests, and answer each with `reply`."""
        for request in requests:
            request.reply = reply
        self._refusals.clear()
        self.pass_replies()

    # --- ending ------------------------------------------------------------------------------------

    def input_ended(self) -> None:
        """Handle EOF: drop a client that has given up, but go on serving one that may have half-closed.

        A client that has timed out may repeat its command elsewhere, so a delayed request must not run later.
        It is dropped if its first request can be withdrawn, and has had to wait for a primary or was
        unanswered for `PROMPT_MS`. An upstream that has just begun to open, or unread replies, excuse the
        latter. A blocking command is unblocked, so it takes only what is there. If that is impossible for one
        that writes, the client is dropped too. WAIT may not block at all, so only its silence drops the
        client. `client_eof.py` has all the rules.
        """
        operation = self._first_operation
        self.fast_path_blocking_upstreams = None
        self._eof.input_ended(self, is_retrying=self._backoff.request is not None)
        is_uninterruptible = operation and operation.may_block and operation.timeout is None
        may_write_later = is_uninterruptible and self.requests[0].may_write
        if may_write_later or (self._eof.forbids_sending and self._can_withdraw()):
            self._abandon()
        else:
            self._interrupt_blocking()
            self._watch_progress()

    def _can_withdraw(self) -> bool:
        """Whether its first request has yet to leave, or may be waiting on an upstream that ends with it."""
        if not self.requests:
            return False
        first = self.requests[0]
        upstream = cast(Upstream | None, first.upstream)
        if first in self._refusals:
            return True
        if upstream is not None and (upstream.is_opening or upstream is self.upstreams.tracking):
            return True
        operation = operation_of(first)
        return operation is not None and (operation.may_block or operation.fallback is not None)

    def _watch_progress(self) -> None:
        """After EOF, drop the client once its first request has stalled and can still be withdrawn."""
        if self._eof.has_stalled(self.requests[0] if self._can_withdraw() else None):
            self._abandon()
        else:
            self.forwarding.call_at(self.session.steady_ms + PROMPT_MS, self._watch_progress)

    def end_if_abandoned(self) -> bool:
        """Drop the client if it has hung up while a command was waiting. Returns whether it has."""
        if is_abandoned := self._eof.forbids_sending:
            self._abandon()
        return is_abandoned

    def _abandon(self) -> None:
        """Drop a client that has hung up, and reset its upstreams so that no waiting command runs."""
        self.disconnect("it has hung up while a command was waiting")
        self.upstreams.close_dedicated(acknowledges_pops=False)

    def outcome_unknown(self, reason: str) -> None:
        """Disconnect the client, because its write may or may not have run."""
        self._context.statistics.plain_unknown_outcomes += 1
        self.disconnect(f"the outcome of its write is unknown ({reason})")

    def disconnect(self, reason: str) -> None:
        """Drop the client's requests, and close its connection after the replies that are queued."""
        session = self.session
        self._context.log(Level.VERBOSE, f"Closing the plain client {session.address}: {reason}")
        self._drop_requests()
        self.forwarding.blocked.forget(session)
        if not session.closing:
            session.close_after_reply()

    def end(self) -> None:
        """Release the client's requests and upstreams, once its connection is closed."""
        # With `at-least-once-pops`, a primary pushes back the elements of pops that are not acknowledged.
        has_received_pops = self.has_received_all or self.session.unreceived_pops is None
        acknowledges_pops = has_received_pops and not self.requests
        self._drop_requests()
        if self.upstreams.tracking is not None:
            self.track_on(None)
        self.upstreams.close_dedicated(acknowledges_pops=acknowledges_pops)
        self.on_end()
        self.on_end = lambda: None
        self.session.forwarding = None
        self.session.divert = None
        self.session.unreceived_pops = None

    def _drop_requests(self) -> None:
        """Cancel the client's timers and unsent requests. Replies to the others will be discarded."""
        for request in self.requests:
            request.client = None
            request.operation = None
            if request.upstream is not None:
                cast(Upstream, request.upstream).withdraw(request)
        for timer in (self.retry, self._interrupt_blocking, self._watch_progress):
            self.forwarding.cancel(timer)
        self.requests.clear()
        self._refusals.clear()
        self.in_flight = 0
        self.is_paused = False


def _fallback_of(request: Request) -> bytes | None:
    """Return the reply that a request gets if its upstream cannot run it, or None if it may be rerouted."""
    return None if (operation := operation_of(request)) is None else operation.fallback
