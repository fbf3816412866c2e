"""Sends a plain client's requests, keeps their order, and decides which may be sent again.

How it arises: a request comes back from a node that cannot run it, or its link breaks.
Why it matters: a write must not run twice, a reply must not lie, and a slot's commands must run in order.
The rules:

1. While the routes stay the same, a slot's requests take one link, which keeps their order.
2. When a route changes or a request comes back, the client *pauses*: it starts no command until all its
   requests are answered. So does a command that blocks or has no keys.
3. Once none is in flight, those that came back are sent again, in order. The link has skipped all that were
   behind them, so none was overtaken. One that follows a redirect goes alone.
4. If a link breaks, its reads come back. A write may have run or not, so its client is disconnected.

Why it ends: a request gets its last error when the client has made no progress for `_patience_ms`. A blocking
command waits for as long as it was asked to.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import cast

from shoal.cluster.effects import Level
from shoal.cluster.routing import Refusal as ClusterError
from shoal.cluster.slots import home_slot
from shoal.cluster.state.view import Node
from shoal.node.resp.replies import NULL_ARRAY
from shoal.node.resp.writer import encode
from shoal.node.server.acl.description import describe_permissions
from shoal.node.server.cluster.outage import GRACE_MS
from shoal.node.server.plain.chosen_pipelines import ClientPipeline, LinkPipeline, Request
from shoal.node.server.plain.forwarding import Forwarding
from shoal.node.server.plain.link import Identity, Incarnation, Link, Refusal
from shoal.node.server.plain.link_pool import LinkSet
from shoal.node.server.plain.operation import Operation
from shoal.node.server.plain.receipts import Receipts
from shoal.node.server.state.client_state import Blocked, BlockReason, ReplyMode
from shoal.node.server.state.session import Session

MAX_DELAY_MS = 64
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
        self._stuck_since_ms = self._attempts = 0

    # --- who the client is -------------------------------------------------------------------------

    def session_changed(self) -> None:
        """Python must look at the next command."""
        self._may_have_changed, self.links = True, None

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

    def adopt(self, identity: Identity) -> None:
        """There must be no request, or the commands on the new links could overtake it."""
        self._close_own_links(in_order=self.session.unreceived_pops is None)
        self.own, self.usual = LinkSet(identity), self.forwarding.pool.shared(identity)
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
            self._set_aside(request, self._refusals.get(request, _NO_OWNER)._replace(node=None))
        else:
            self._send(request, self._link_for(request, node))

    def _link_for(self, request: Request, node: Node) -> Link:
        operation = _operation_of(request)
        return self.forwarding.pool.link_to(node, (operation and operation.links) or self.usual)

    def _send(self, request: Request, link: Link, *, asking: bool = False) -> None:
        if (operation := _operation_of(request)) is not None and operation.scripts:
            self.forwarding.scripts.provide(link, operation.scripts)
        if self.caching is not None:  # a command of the entry's own may have used it up
            link.send_aside(b"CLIENT", b"CACHING", self.caching)
        if asking:
            link.send_aside(b"ASKING")
        self._refusals.pop(request, None)
        link.send(request)

    def part_answered(self, request: Request) -> None:
        operation = cast(Operation, request.operation)
        request.operation = None
        if request is not operation.requests[-1]:
            return
        replies = [cast(bytes, part.reply) for part in operation.requests]
        if operation.follow_up is not None and (requests := operation.follow_up(replies)):
            operation.requests = requests
            self.start(operation)
            return
        reply = operation.merge(replies)
        if not operation.is_silent:
            self.session.send_bytes(reply)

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
        session = self.session
        self.is_paused, self._stuck_at = False, None
        blocked = self.forwarding.blocked.forget(session)
        if blocked is not None and blocked.retry is not None:
            session.pending.appendleft(blocked.retry)
        if session.has_input or session.parser.error is not None:
            self._context.run_later(session)

    @property
    def is_waiting(self) -> bool:
        return bool(self.requests)

    @property
    def outlasts_input(self) -> bool:
        """Whether it has requests that go on after its EOF. As on one server, a blocking command does not."""
        operation = _operation_of(self.requests[0]) if self.requests else None
        return bool(self.requests) and not (operation and operation.may_block)

    # --- sending again -----------------------------------------------------------------------------

    def take_back(self, request: Request, refusal: Refusal) -> None:
        """The request has not run, or it only reads."""
        if request.link is self.tracked:
            self.disconnect(_UNTRACKED)
            return
        request.link = None
        self.in_flight -= 1
        operation = _operation_of(request)
        if refusal.is_final:
            request.reply = b"-%b\r\n" % refusal.error
        elif operation is not None and operation.fallback is not None:
            request.reply = operation.fallback
        else:
            self._set_aside(request, refusal)
        self.pass_replies()

    def _set_aside(self, request: Request, refusal: Refusal) -> None:
        self._refusals[request] = refusal
        self.pause()
        if not self.in_flight:
            self._plan_retry()

    def _plan_retry(self) -> None:
        now_ms = self._context.keyspace.steady_ms
        if self._stuck_at is not self.requests[0]:
            self._stuck_at, self._stuck_since_ms, self._attempts = self.requests[0], now_ms, 0
        # MOVED and then ASK is the longest way that needs no waiting.
        delay_ms = 0 if self._attempts < 2 else min(2 ** min(self._attempts - 1, 15), MAX_DELAY_MS)
        # Clients that retry in step would always be skipped behind the same one.
        self.forwarding.retry_at(now_ms + self._context.rng.randint(delay_ms // 2, delay_ms), self.retry)

    def retry(self) -> None:
        waiting = [request for request in self.requests if request.reply is None]
        if self.in_flight or not waiting:
            return
        self._attempts += 1
        first, now_ms = waiting[0], self._context.keyspace.steady_ms
        timeout = operation.timeout if (operation := _operation_of(first)) else None
        if timeout is not None and timeout.ends_ms is not None:
            if now_ms >= timeout.ends_ms:
                self._give_up(waiting, encode(NULL_ARRAY, self.session.resp))
                return
            self.request_bytes -= len(first.data)
            first.data = timeout.with_rest(timeout.ends_ms - now_ms)
            self.request_bytes += len(first.data)
        error, node, _ = self._refusals[first]
        if timeout is None and now_ms - self._stuck_since_ms > self._patience_ms:
            self._give_up(waiting, b"-%b\r\n" % (_UNSETTLED if error.startswith(_REDIRECTS) else error))
        elif node is not None and not node.is_failing:
            self._send(first, self._link_for(first, node), asking=error.startswith(b"ASK "))
        else:
            for request in waiting:
                self._route(request)

    def end_stuck_wait(self, error: bytes | None) -> bool:
        """End a blocking command that no primary has at the moment. Returns whether there was one."""
        operation = _operation_of(self.requests[0]) if self.requests and not self.in_flight else None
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
        self.requests.clear()
        self._refusals.clear()
        self.in_flight, self.is_paused = 0, False

    def _close_own_links(self, *, in_order: bool) -> None:
        for link in list(self.own.by_node.values()):
            link.close("its client has gone", in_order=in_order)


def _operation_of(request: Request) -> Operation | None:
    return cast(Operation | None, request.operation)
