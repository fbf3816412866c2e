"""Sends a plain client's requests, keeps their order, and decides which may be sent again.

How it arises: a request comes back from a node that cannot run it, or its link breaks.
Why it matters: a write must not run twice, a reply must not lie, and a slot's commands must run in order.
The rules:

1. While the routes stay the same, a slot's requests take one link, which keeps their order.
2. When a route changes or a request comes back, the client *pauses*: it starts no command until all its
   requests are answered. So does a command that blocks or has no keys.
3. Once none is in flight, those that came back are sent again, in order. The link has skipped all that were
   behind them, so none was overtaken. One that follows a redirect goes alone. They wait while the
   client has many unread replies.
4. If a link breaks, its reads come back. A write may have run or not, so its client is disconnected.
5. A request is sent again with its user's present permissions, and only if `hang_up.py` allows it.

Why it ends: a request gets its last error when the client has made no progress for `_patience_ms`. The rest
of its pipeline does not wait again. A blocking command waits for as long as it was asked to, and one that a
primary holds for as long as it would on the usual port.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from itertools import takewhile
from typing import cast

from shoal.cluster.effects import Level
from shoal.cluster.routing import Refusal as ClusterError
from shoal.cluster.slots import home_slot
from shoal.cluster.state.view import Node
from shoal.node.resp.replies import NULL_ARRAY
from shoal.node.resp.writer import encode
from shoal.node.server.acl.description import describe_permissions
from shoal.node.server.clients.client_limits import MAX_UNSENT_BYTES
from shoal.node.server.clients.client_list import UNBLOCKED
from shoal.node.server.clients.handing_back import HELD
from shoal.node.server.cluster.outage import GRACE_MS
from shoal.node.server.jobs.schedule import NOW
from shoal.node.server.plain import merges
from shoal.node.server.plain.chosen_pipelines import ClientPipeline, LinkPipeline, Request
from shoal.node.server.plain.forwarding import Forwarding
from shoal.node.server.plain.hang_up import PROMPT_MS, SILENCE_MS, HangUp
from shoal.node.server.plain.link import Identity, Incarnation, Link, Refusal
from shoal.node.server.plain.link_pool import LinkSet
from shoal.node.server.plain.operation import Operation, Timeout, timeout_for
from shoal.node.server.plain.receipts import Receipts
from shoal.node.server.state.client_state import Blocked, BlockReason, ReplyMode
from shoal.node.server.state.session import Session

MAX_DELAY_MS = 64
SAME_OUTAGE_MS = 1000
"""A pipelined command that would wait so soon after another has given up gets its error at once."""
_PROMPT_ATTEMPTS = 2
"""MOVED and then ASK is the longest way that needs no waiting."""
_UNBLOCKED = b"-%b\r\n" % UNBLOCKED.encode()
_DIGEST = re.compile(rb"\$40\r\n([0-9a-f]{40})\r\n")
_NO_OWNER = Refusal(ClusterError.UNBOUND.value.encode())
_REDIRECTS = (b"MOVED ", b"ASK ")
_UNSETTLED = b"TRYAGAIN The nodes do not agree which of them serves this slot"
"""A plain client must never see a redirect."""
_UNTRACKED = "it may miss invalidations"


class PlainClient(ClientPipeline):
    def __init__(self, forwarding: Forwarding, session: Session) -> None:
        super().__init__(session)
        self.forwarding, self._context = forwarding, forwarding.context
        self.own = self.usual = LinkSet(Identity(-1, 0, False, ()))
        """Links for commands that would hold up other clients, and those for all other commands."""
        self.watch: tuple[int, Link] | None = None
        """The slot of its watched keys, and the link on which it watches them."""
        self.tracked: Link | None = None
        """The link on which CLIENT TRACKING is on. See `tracking.py`."""
        self.caching: bytes | None = None
        """The argument of a CLIENT CACHING that applies to the next command."""
        self.on_end: Callable[[], None] = lambda: None
        self.receipts = Receipts(session)
        self.has_received_all = False
        """Whether it has closed its connection in order, which acknowledges its pops."""
        self.waited_for: list[Incarnation] = []
        """The incarnations that its last WAIT was about."""
        self._may_have_changed = True
        self._refusals: dict[Request, Refusal] = {}
        self._stuck_at: Request | None = None
        self._stuck_since_ms = self._attempts = self._outage_known_until_ms = 0
        self._hang_up = HangUp(forwarding, session)
        self._observed: tuple[Request | None, int] = None, 0
        """After its EOF: the first request, and when that has been so for too long."""
        self._resumes_ms = 0
        self._recalled_from: Link | None = None

    # --- who the client is -------------------------------------------------------------------------

    def session_changed(self) -> None:
        """Python must look at the next command."""
        self._may_have_changed, self.links = True, None
        if self.requests:
            self._recall()

    def _recall(self) -> None:
        """Get a blocking command back if its user has changed. To close its link could lose an element."""
        operation = self._first_operation
        if operation is not None and operation.timeout is not None and self.new_identity() is not None:
            if self.in_flight and (link := cast(Link, self.requests[0].link)).remote_id:
                self._recalled_from = link
                self.forwarding.pool.unblock(link)
            self.forwarding.retry_at(self.session.steady_ms + MAX_DELAY_MS, self._recall)

    def new_identity(self) -> Identity | None:
        """The client's identity, if its links have another."""
        if not self._may_have_changed:
            return None
        session = self.session
        user = (session.user.name, *describe_permissions(session.user))
        identity = Identity(session.db.index, session.resp, session.no_touch, user)
        is_whole = identity.database or self.forwarding.routes.is_single_shard
        self.home_slot = home_slot(identity.database) if is_whole else -1
        self._may_have_changed = identity != self.usual.identity
        return identity if self._may_have_changed else None

    def publish_state(self) -> None:
        """Let the compiled loop forward the next commands, if it can. No gate of the entry is closed."""
        if not (self.caching or self.session.reply_mode is not ReplyMode.ON or self.new_identity()):
            self.links = cast(dict[object, LinkPipeline], self.usual.by_node)
            is_usual = self.tracked is None and not self._hang_up.is_at_eof
            self.waiting_links = cast(dict[object, LinkPipeline], self.own.by_node) if is_usual else None

    def adopt(self, identity: Identity) -> None:
        """No request may be in flight, or the commands on the new links could overtake it."""
        self._close_own_links(in_order=self.session.unreceived_pops is None)
        self._recalled_from = self.links = None
        former, self.own, self.usual = self.own, LinkSet(identity), self.forwarding.pool.shared(identity)
        for operation in filter(None, map(_operation_of, self.requests)):
            if operation.links is former:
                operation.links = self.own
        session = self.session
        self.own.on_push = lambda link, data: session.send_bytes(data)

    def track_on(self, link: Link | None) -> None:
        """There must be no request, as for `adopt`."""
        self.tracked, self.caching, watchers = link, None, self.forwarding.route_watchers
        self.session_changed()
        if link is None:
            self.usual, self.own.on_close = self.forwarding.pool.shared(self.own.identity), lambda _: None
            watchers.pop(self._check_tracking, None)
        else:
            self.usual, self.own.on_close = self.own, lambda _: self._check_tracking()
            watchers[self._check_tracking] = None
            self._check_tracking()

    def _check_tracking(self) -> None:
        link, routes, database = cast(Link, self.tracked), self.forwarding.routes, self.own.identity.database
        is_whole = database or routes.is_single_shard
        if link.is_closed or not is_whole or routes.owners[home_slot(database)] is not link.node:
            self.disconnect(_UNTRACKED)

    @property
    def nearest_slot(self) -> int:
        """One of the client's shard, which runs its commands without keys."""
        return self.home_slot if self.home_slot >= 0 else self.forwarding.routes.nearest_slot

    @property
    def slot_of_each_shard(self) -> list[int]:
        """One for each shard that has keys of the client's database."""
        return [self.home_slot] if self.home_slot >= 0 else self.forwarding.routes.slot_of_each_shard

    # --- starting ----------------------------------------------------------------------------------

    def start(self, operation: Operation) -> None:
        self._enqueue(operation)
        for request in operation.requests:
            self._route(request)

    def start_on(self, operation: Operation, links: list[Link]) -> None:
        """`start` with a given link for each request."""
        self._enqueue(operation)
        for request, link in zip(operation.requests, links, strict=True):
            self._send(request, link)

    def pops_received(self, count: int) -> None:
        self.receipts.received(count)

    def answer(self, reply: bytes, *, is_pushed: bool = False) -> None:
        """Reply to the running command from here, after the earlier ones."""
        request = Request(b"", 0, False)
        request.reply = reply
        self._enqueue(Operation([request], is_pushed=is_pushed))
        self.pass_replies()

    def _enqueue(self, operation: Operation) -> None:
        session = self.session
        operation.is_silent |= session.reply_mode is not ReplyMode.ON and not operation.is_pushed
        if session.reply_mode is ReplyMode.SKIP:
            session.reply_mode = ReplyMode.ON
        for request in operation.requests:
            request.operation = operation
            self.add(request)

    def _route(self, request: Request) -> None:
        if (node := self.forwarding.routes.owners[request.slot]) is None:
            error = self._refusals.get(request, _NO_OWNER).error
            self._set_aside(request, _NO_OWNER if error.startswith((HELD, *_REDIRECTS)) else Refusal(error))
        else:
            self._send(request, self._link_for(request, node))

    def _link_for(self, request: Request, node: Node) -> Link:
        operation = _operation_of(request)
        return self.forwarding.pool.link_to(node, (operation and operation.links) or self.usual)

    def _send(self, request: Request, link: Link, *, asking: bool = False) -> None:
        if link.incarnation is None and not link.requests:
            self.forwarding.retry_at(self.session.steady_ms + PROMPT_MS, link.note_delay)
            link.stop_timer = self.forwarding.cancel
        if (operation := _operation_of(request)) is not None and operation.scripts:
            self.forwarding.scripts.provide(link, operation.scripts)
        elif operation is None:  # the compiled loop has sent it first, on a link that had its scripts
            self.forwarding.scripts.provide(link, _DIGEST.findall(request.data))
        if operation and operation.timeout and (self._hang_up.is_at_eof or request in self._refusals):
            self._shorten(request, operation.timeout)
        if self.caching is not None:  # a command of the entry's own may have used it up
            link.send_aside(b"CLIENT", b"CACHING", self.caching)
        if asking:
            link.send_aside(b"ASKING")
        self._refusals.pop(request, None)
        link.send(request)

    def _shorten(self, request: Request, timeout: Timeout) -> None:
        """Leave it the rest of its timeout. After EOF, it may only take what is there."""
        if (ends_ms := 0 if self._hang_up.is_at_eof else timeout.ends_ms) is not None:
            self.request_bytes -= len(request.data)
            request.data = timeout.with_rest(max(ends_ms - self.session.steady_ms, 1))
            self.request_bytes += len(request.data)

    def part_answered(self, request: Request) -> None:
        operation = cast(Operation, request.operation)
        request.operation = None
        if request is not operation.requests[-1]:
            return
        if operation.timeout is not None and self._was_cut_short(operation, request):
            return
        replies = [cast(bytes, part.reply) for part in operation.requests]
        if operation.follow_up is not None and (requests := operation.follow_up(replies)):
            operation.requests = requests
            self.start(operation)
            return
        reply = operation.merge(replies)
        if not operation.is_silent:
            self.session.send_bytes(reply)

    def _was_cut_short(self, operation: Operation, request: Request) -> bool:
        """Deal with the reply to a blocking command, if `_shorten` or `_recall` has caused it."""
        if self._hang_up.is_at_eof and request.reply == encode(NULL_ARRAY, self.session.resp):
            self._abandon()
        elif request.reply == _UNBLOCKED and self._recalled_from and request.link is self._recalled_from:
            request.reply, request.operation = None, operation
            self.add(request)
            self._set_aside(request, Refusal(HELD))
        else:
            return False
        return True

    # --- pausing -----------------------------------------------------------------------------------

    def pause(self, held: list[bytes] | None = None) -> None:
        """`held` is a command that runs afterwards."""
        if self.requests and not self.is_paused:
            self.is_paused = True
            self.forwarding.blocked.block(self.session, Blocked(BlockReason.FORWARDED, retry=held))

    def fell_quiet(self) -> None:
        if self.requests:
            self._plan_retry()
            return
        session, hang_up = self.session, self._hang_up
        if hang_up.has_waited and self.end_if_abandoned():
            return
        if hang_up.is_late:  # leave time for a reset
            hang_up.is_late, self._resumes_ms = False, session.steady_ms + PROMPT_MS
        if self._resumes_ms and session.steady_ms < self._resumes_ms:
            self.forwarding.retry_at(self._resumes_ms, self.fell_quiet)
            return
        self.is_paused, self._stuck_at, hang_up.has_waited = False, None, False
        hang_up.progress_ms = session.steady_ms
        blocked = self.forwarding.blocked.forget(session)
        if blocked is not None and blocked.retry is not None:
            session.pending.appendleft(blocked.retry)
        if session.has_input or session.parser.error is not None:
            self._context.run_later(session)

    @property
    def is_waiting(self) -> bool:
        return bool(self.requests) or self.is_paused

    @property
    def _first_operation(self) -> Operation | None:
        return _operation_of(self.requests[0]) if self.requests else None

    # --- sending again -----------------------------------------------------------------------------

    def take_back(self, request: Request, refusal: Refusal) -> None:
        """The request has not run, or it only reads."""
        if request.link is self.tracked:
            self.disconnect(_UNTRACKED)
            return
        self.in_flight -= 1
        if refusal.is_final:
            request.reply = b"-%b\r\n" % refusal.error
        elif (fallback := _fallback_of(request)) is not None and refusal.error != HELD:
            request.reply = fallback
        else:
            self._set_aside(request, refusal)
        self.pass_replies()

    def _set_aside(self, request: Request, refusal: Refusal) -> None:
        self._refusals[request] = refusal
        self._hang_up.has_waited |= self._is_wait(refusal)
        self.pause()
        if not self.in_flight:
            self._plan_retry()

    def _is_wait(self, refusal: Refusal) -> bool:
        is_delayed = self._stuck_at is self.requests[0] and self._attempts >= _PROMPT_ATTEMPTS
        return not refusal.error.startswith(_REDIRECTS) and (is_delayed or not refusal.is_skipped)

    def _plan_retry(self) -> None:
        now_ms = self._context.keyspace.steady_ms
        if self._stuck_at is not self.requests[0]:
            self._stuck_at, self._stuck_since_ms, self._attempts = self.requests[0], now_ms, 0
        due_ms = NOW
        if self._attempts >= _PROMPT_ATTEMPTS:
            delay_ms = min(2 ** min(self._attempts - 1, 15), MAX_DELAY_MS)
            # Clients that retry in step would always be skipped behind the same one.
            due_ms = now_ms + self._context.rng.randint(delay_ms // 2, delay_ms)
        self.forwarding.retry_at(due_ms, self.retry)

    def retry(self) -> None:
        waiting = [request for request in self.requests if request.reply is None]
        if self.in_flight or not waiting or self.end_if_abandoned():
            return
        first, refusal = waiting[0], self._refusals[waiting[0]]
        if (reply := self._last_reply(first, refusal)) is not None:
            self._give_up(waiting, reply)
            return
        if self.session.out_bytes > MAX_UNSENT_BYTES:
            self.forwarding.retry_at(self.session.steady_ms + MAX_DELAY_MS, self.retry)
            return
        if sum(len(request.reply or b"") for request in self.requests) > MAX_UNSENT_BYTES:
            waiting = list(takewhile(lambda request: request.reply is None, self.requests))
        self._attempts += 1
        if (identity := self.new_identity()) is not None or self._recalled_from is not None:
            self.adopt(identity or self.own.identity)
            if not self.requests:  # it was tracking on the old links
                return
        if refusal.node is not None and not refusal.node.is_failing and _fallback_of(first) is None:
            self._send(first, self._link_for(first, refusal.node), asking=refusal.error.startswith(b"ASK "))
            return
        for request in waiting:
            if (fallback := _fallback_of(request)) is None:
                self._route(request)
            elif cast(Link, request.link).is_closed:
                del self._refusals[request]
                request.reply = fallback
            else:
                self._send(request, cast(Link, request.link))
        if first.reply is not None:
            self.pass_replies()

    def _last_reply(self, request: Request, refusal: Refusal) -> bytes | None:
        """None if the request may wait on."""
        session, error, now_ms = self.session, refusal.error, self._context.keyspace.steady_ms
        if error == HELD:
            self._stuck_since_ms = now_ms
            return None
        if (operation := _operation_of(request)) is not None and operation.timeout is not None:
            ends_ms = operation.timeout.ends_ms
            return None if ends_ms is None or now_ms < ends_ms else encode(NULL_ARRAY, session.resp)
        is_same_outage = now_ms < self._outage_known_until_ms and self._is_wait(refusal)
        if not is_same_outage and now_ms - self._stuck_since_ms <= self._patience_ms:
            return None
        has_more = session.has_input or (session.blocked is not None and session.blocked.retry is not None)
        self._outage_known_until_ms = now_ms + SAME_OUTAGE_MS if has_more else 0
        return b"-%b\r\n" % (_UNSETTLED if error.startswith(_REDIRECTS) else error)

    def end_stuck_wait(self, error: bytes | None) -> bool:
        """End a blocking command that no primary has at the moment. Returns whether there was one."""
        operation = None if self.in_flight else self._first_operation
        if operation is None or operation.timeout is None:
            return False
        self._give_up(operation.requests, error or encode(NULL_ARRAY, self.session.resp))
        return True

    @property
    def _patience_ms(self) -> int:
        """Long enough to detect a silent primary and elect another."""
        return self._context.config.cluster_node_timeout + GRACE_MS

    def _give_up(self, requests: list[Request], reply: bytes) -> None:
        for request in requests:
            request.reply = reply
        self._refusals.clear()
        self.pass_replies()

    # --- ending ------------------------------------------------------------------------------------

    def input_ended(self) -> None:
        """See `hang_up.py`. As on one server, a blocking command ends at once."""
        hang_up, operation, self.waiting_links = self._hang_up, self._first_operation, None
        has_new_link = any(each.link and cast(Link, each.link).is_new for each in self.requests)
        hang_up.input_ended(is_stuck=bool(self.requests) and not has_new_link)
        if (operation and operation.may_block) or (hang_up.forbids_sending and self._can_withdraw()):
            self._abandon()
        else:
            self._watch_progress()

    def _can_withdraw(self) -> bool:
        """Whether its first request has yet to leave, or may be waiting on a link that ends with it."""
        if not self.requests:
            return False
        link = (first := self.requests[0]).link
        if first in self._refusals or (link and (link.incarnation is None or link is self.tracked)):
            return True
        operation = _operation_of(first)
        return operation is not None and (operation.may_block or operation.fallback is not None)

    def _watch_progress(self) -> None:
        first, now_ms = self.requests[0] if self._can_withdraw() else None, self.session.steady_ms
        if first is None or first is not self._observed[0]:
            self._observed = first, now_ms + SILENCE_MS
        if now_ms < self._observed[1]:
            self.forwarding.retry_at(now_ms + PROMPT_MS, self._watch_progress)
        else:
            self._abandon()

    def end_if_abandoned(self) -> bool:
        if is_abandoned := self._hang_up.forbids_sending:
            self._abandon()
        return is_abandoned

    def _abandon(self) -> None:
        self.disconnect("it has hung up while a command was waiting")
        self._close_own_links(in_order=False)

    def lose_track(self, reason: str) -> None:
        self._context.statistics.plain_unknown_outcomes += 1
        self.disconnect(f"the outcome of its write is unknown ({reason})")

    def disconnect(self, reason: str) -> None:
        """It still gets the replies that are on their way to it."""
        session = self.session
        self._context.log(Level.VERBOSE, f"Closing the plain client {session.address}: {reason}")
        self._drop_requests()
        self.forwarding.blocked.forget(session)
        if not session.closing:
            session.close_after_reply()

    def end(self) -> None:
        """The connection has been closed."""
        in_order = (self.has_received_all or self.session.unreceived_pops is None) and not self.requests
        self._drop_requests()
        if self.tracked is not None:
            self.track_on(None)
        self._close_own_links(in_order=in_order)
        self.on_end()
        self.on_end = lambda: None
        self.session.forwarding = self.session.divert = self.session.unreceived_pops = None

    def _drop_requests(self) -> None:
        for request in self.requests:
            request.client = request.operation = None
            if request.link is not None:
                cast(Link, request.link).withdraw(request)
        for timer in (self.retry, self.fell_quiet, self._recall, self._watch_progress):
            self.forwarding.cancel(timer)
        self.requests.clear()
        self._refusals.clear()
        self.in_flight, self.is_paused = 0, False

    def _close_own_links(self, *, in_order: bool) -> None:
        for link in list(self.own.by_node.values()):
            link.close("its client has gone", in_order=in_order)


def _operation_of(request: Request) -> Operation | None:
    """The compiled loop leaves out that of a blocking command, because most are simply answered."""
    if request.sent_ms is not None and (client := cast(PlainClient | None, request.client)) is not None:
        argv = list(map(merges.text, merges.elements(request.data)))
        timeout = timeout_for(client.session, client.forwarding.table.find(argv), argv, request.sent_ms)
        request.operation = Operation([request], links=client.own, timeout=timeout, may_block=bool(timeout))
        request.sent_ms = None
    return cast(Operation | None, request.operation)


def _fallback_of(request: Request) -> bytes | None:
    return None if (operation := _operation_of(request)) is None else operation.fallback
