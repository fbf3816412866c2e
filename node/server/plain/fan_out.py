"""A *fan-out* sends one request to several nodes, whatever slots they have, and collects their replies.

How it arises: clients, subscriptions, logs and counters belong to processes, and one of those may be dead.
Why it matters: an answer without a live node is wrong, but a dead one must not stop the others.
The rule: a node is left out only if the cluster has marked it as failed, or its port is closed. Any other is
asked until it replies. A best-effort fan-out asks once, waits for at most `BEST_EFFORT_MS`, and says which
nodes are missing.
Why it ends: a silent node is marked as failed, or else it is missing once that should have happened.

PLAIN-PART is the internal command that makes a node run another one for itself alone.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import cast

from shoal.cluster.state.node import Node
from shoal.node.resp.writer import encode_command
from shoal.node.server.acl.users import DEFAULT
from shoal.node.server.cluster.outage import GRACE_MS
from shoal.node.server.cluster.shard_queries.scatter_gather import address_of
from shoal.node.server.plain.backoff import MAX_DELAY_MS
from shoal.node.server.plain.chosen_pipelines import ClientPipeline, Request
from shoal.node.server.plain.client import PlainClient
from shoal.node.server.plain.forwarding import Forwarding
from shoal.node.server.plain.operation import Operation
from shoal.node.server.plain.upstream import Refusal, SessionState, Upstream
from shoal.node.server.plain.upstream_pool import UpstreamSet

BEST_EFFORT_MS = 1000
ALL_PERMISSIONS = (DEFAULT, b"~*", b"&*", b"+@all")
"""For upstreams whose commands the proxy has checked in full."""


def encode_node_local(argv: Sequence[bytes]) -> bytes:
    """Wrap a command in PLAIN-PART, so that a node runs it only for itself."""
    return encode_command([b"PLAIN-PART", *argv])


def unrestricted_upstreams(resp: int, *, is_shared: bool = False) -> UpstreamSet:
    """Return an empty set of upstreams with all permissions, in database 0 and this version of RESP."""
    return UpstreamSet(
        SessionState(database=0, resp=resp, no_touch=False, user=ALL_PERMISSIONS), is_shared=is_shared
    )


def members(forwarding: Forwarding) -> list[Node]:
    """Return the cluster's nodes, or none until this node has caught up with the cluster's ACL users."""
    cluster = forwarding.context.cluster
    if cluster is None or forwarding.context.gates.awaits_shared_state:
        return []
    return [node for node in cluster.view.nodes.values() if not node.handshake]


def may_be_alive(node: Node) -> bool:
    """Whether a fan-out waits for a node: it is not marked FAIL, has an address and accepts connections."""
    return not (node.fail or node.connection.is_refused or node.noaddr)


class NodeRequest(ClientPipeline):
    """Sends a request on an upstream, and calls `on_end` with its reply, or with None if it may be retried.

    It has its own queue, so that no client has to wait for it.
    """

    def __init__(self, upstream: Upstream, data: bytes, on_end: Callable[[bytes | None], None]) -> None:
        super().__init__(upstream.session)
        self.asked_ms = upstream.session.steady_ms
        self._on_end = on_end
        request = Request(data, slot=0, may_write=False)
        # Only a request with an operation gets `part_answered`. Any other reply would be sent to the session.
        request.operation = Operation([])
        self.add(request)
        upstream.send(request)

    def part_answered(self, request: Request) -> None:
        """Pass the node's reply to `on_end`."""
        self._on_end(request.reply)

    def request_refused(self, request: Request, refusal: Refusal) -> None:
        """Call `on_end` with the error if the refusal is final, and otherwise with None."""
        self.requests.clear()
        self._on_end(b"-%b\r\n" % refusal.error if refusal.is_final else None)

    def end_if_abandoned(self) -> bool:
        """Return False, because the request is the proxy's own, and has no client that could hang up."""
        return False

    def pause(self) -> None:
        """Do nothing, because the request does not depend on the routes."""


class FanOut:
    """One request to the live nodes that `is_wanted` selects. `then` starts it, and awaits `replies`."""

    def __init__(
        self,
        forwarding: Forwarding,
        upstreams: UpstreamSet,
        data: bytes,
        is_wanted: Callable[[Node], bool] = lambda node: True,
        *,
        is_best_effort: bool = False,
    ) -> None:
        self._forwarding = forwarding
        self._upstreams = upstreams
        self._is_wanted = is_wanted
        self._data = data
        self._is_best_effort = is_best_effort
        self.began_ms = forwarding.context.keyspace.steady_ms
        self.replies: dict[Node, bytes] = {}
        self.missing: list[Node] = []
        """The wanted nodes that may be alive, and have not replied."""
        self.is_over = False
        self._asked: set[Node] = set()
        self._awaited: set[Node] = set()
        self._waiting: list[tuple[Request, Callable[[], None]]] = []

    def then(self, client: PlainClient, callback: Callable[[], None]) -> None:
        """Start the fan-out, and hold the client until it ends.

        `callback` must answer or start its command.
        """
        if self.is_over:
            callback()
            return
        # An unanswered request in the client's queue holds back its later replies. If the client disconnects,
        # the request's `client` becomes None.
        placeholder = Request(b"", slot=0, may_write=False)
        placeholder.operation = Operation([placeholder], is_silent=True)
        client.add(placeholder)
        client.in_flight += 1
        self._waiting.append((placeholder, callback))
        if len(self._waiting) == 1:  # further clients share the fan-out that the first has started
            self._poll()

    @property
    def failure(self) -> bytes | None:
        """The error for a client that needs all replies."""
        if self.missing:
            return f"-CLUSTERDOWN {address_of(self.missing[0])} does not answer\r\n".encode()
        return None if members(self._forwarding) else b"-CLUSTERDOWN This node is still starting\r\n"

    def _poll(self) -> None:
        """Ask the nodes that have not replied, or end the fan-out if it is complete or has timed out."""
        if self.is_over:
            return
        now_ms = self._forwarding.context.keyspace.steady_ms
        nodes = members(self._forwarding)
        wanted = [node for node in nodes if may_be_alive(node) and self._is_wanted(node)]
        self.missing = [node for node in wanted if node not in self.replies]
        has_client = any(placeholder.client for placeholder, _ in self._waiting)
        if now_ms >= self.began_ms + self._timeout_ms or not has_client:
            self._end()
            return
        # `_asked` has all nodes that were ever asked, and `_awaited` those with a request under way.
        skipped = self._asked if self._is_best_effort else self._awaited
        for node in self.missing:
            if not node.is_failing and node not in skipped:
                self._ask(node)
        if self._is_best_effort:
            is_complete = self._awaited.isdisjoint(self.missing)
        else:
            is_complete = bool(nodes) and not self.missing
        if is_complete:
            self._end()
        else:
            self._forwarding.call_at(now_ms + MAX_DELAY_MS, self._poll)

    @property
    def _timeout_ms(self) -> int:
        """How long the fan-out waits. Unless it is best-effort, a silent node has failed by then."""
        if self._is_best_effort:
            return BEST_EFFORT_MS
        return 2 * self._forwarding.context.config.cluster_node_timeout + GRACE_MS

    def _ask(self, node: Node) -> None:
        """Send the request to a node. A best-effort fan-out skips a node with an overdue reply."""
        upstream = self._forwarding.pool.upstream_to(node, self._upstreams)
        self._asked.add(node)
        first = upstream.requests[0].client if upstream.requests else None
        is_overdue = isinstance(first, NodeRequest) and first.asked_ms + BEST_EFFORT_MS <= self.began_ms
        if not (self._is_best_effort and is_overdue):
            self._awaited.add(node)
            NodeRequest(upstream, self._data, partial(self._record_reply, node))

    def _record_reply(self, node: Node, reply: bytes | None) -> None:
        """Store a node's reply. None stands for a failure, after which the timer asks again."""
        self._awaited.discard(node)
        if reply is None or self.is_over:
            return
        self.replies[node] = reply
        if not self._awaited:
            self._poll()

    def _end(self) -> None:
        """Run the callbacks of the waiting clients, and release their replies."""
        self.is_over = True
        waiting = self._waiting
        self._waiting = []
        self.replies = dict(sorted(self.replies.items(), key=lambda item: item[0].id))
        for placeholder, callback in waiting:
            if placeholder.client is not None:
                callback()
            if (client := cast(PlainClient | None, placeholder.client)) is not None:
                placeholder.reply = b""
                client.in_flight -= 1
                client.pass_replies()
