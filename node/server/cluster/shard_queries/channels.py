"""The connections on which a query for all shards, such as FT.SEARCH, reaches the primaries.

They stay open, and requests are pipelined.
"""

from __future__ import annotations

from collections import deque

import hiredis

from shoal.cluster.state.node import Node
from shoal.node.resp.writer import encode_commands
from shoal.node.server.acl.permissions import KEY_DENIED
from shoal.node.server.cluster.peer_links import PeerLinks, reply_timeout_ms
from shoal.node.server.cluster.shard_queries.scatter_gather import (
    ShardRequest,
    address_of,
    is_working_primary,
)
from shoal.node.server.cluster.shard_queries.scope import Scope
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.link_login import DENIALS, DENIED
from shoal.support.error_texts import KnownError

READS = -1
WRITES = -2
LONG_LANES = range(16)
"""The lanes, or connections to one node: one for short reads, one for writes, and these for long queries."""


class Channel:
    """One connection. Each request is two commands: its scope (slots and key patterns), and the query.

    No request leaves before the node has accepted an empty scope. A server without scopes would otherwise run
    the query for all of its keys, whatever the client's ACL rules.
    """

    def __init__(self, context: ServerContext, links: PeerLinks, node: Node) -> None:
        self._context = context
        self._node = node
        self.link = links.connect(node)
        self._requests: deque[tuple[ShardRequest, int]] = deque()
        """The requests without a reply, each with its time."""
        self._error: str | None = None
        handshake = [[b"HELLO", b"3"], Scope().command(node.id)]
        self._handshake_replies = len(handshake)
        self.link.send(encode_commands(handshake))

    def __len__(self) -> int:
        """Return the number of unanswered requests."""
        return len(self._requests)

    def ask(self, request: ShardRequest) -> None:
        """Send a request, or queue it until the handshake has succeeded."""
        self._requests.append((request, self._context.keyspace.steady_ms))
        if not self._handshake_replies:
            self._send(request)

    def _send(self, request: ShardRequest) -> None:
        self.link.send(encode_commands((request.scope.command(self._node.id), request.gather.query.command)))

    def advance(self) -> bool:
        """Pass on the replies. Returns False if the connection has failed, and its requests with it."""
        replies = self.link.input
        now_ms = self._context.keyspace.steady_ms
        if self._handshake_replies:
            self._read_handshake()
        while len(replies) >= 2 and self._requests and not self._handshake_replies:
            request, _ = self._requests.popleft()
            accepted = replies.popleft()
            reply = replies.popleft()
            if isinstance(accepted, hiredis.ReplyError):
                request.gather.failed(request, self._refusal(accepted), now_ms)
            elif isinstance(reply, hiredis.ReplyError):
                # A denied key is about the client's patterns. Any other denial is about this node's user.
                is_denied = str(reply).startswith("NOPERM ") and str(reply) != KEY_DENIED
                request.gather.failed(request, self._refusal(reply) if is_denied else str(reply), now_ms)
            else:
                request.gather.received(request, reply, now_ms)
        if (error := self._error or self._find_problem(now_ms)) is None:
            return True
        for request, _ in self._requests:
            request.gather.failed(request, error, now_ms)
        return False

    def _read_handshake(self) -> None:
        """Read the replies to the handshake. Once it has succeeded, send the queued requests."""
        if self.link.login.refusal:
            self._error = self._refusal(self.link.login.refusal)
            return
        while self._handshake_replies and self.link.input:
            reply = self.link.input.popleft()
            if isinstance(reply, hiredis.ReplyError):
                self._error = self._refusal(reply)
                return
            self._handshake_replies -= 1
        if not self._handshake_replies:
            for request, _ in self._requests:
                self._send(request)

    def _refusal(self, reply: hiredis.ReplyError | str) -> str:
        """Reword a shard's error to name that node.

        The client must not take the error for one about itself.
        """
        address = address_of(self._node)
        text = str(reply)
        if KnownError.UNKNOWN_COMMAND.matches(text):
            return f"ERR {address} runs a server that cannot answer a query for all shards"
        if text.startswith(DENIALS):
            return f"ERR {address} {DENIED}: {text}"
        return f"TRYAGAIN {address} refuses the query: {text}"

    def _find_problem(self, now_ms: int) -> str | None:
        """Return the error with which this connection must be closed, or None if it is usable."""
        context = self._context
        node = self._node
        address = address_of(self._node)
        assert context.cluster is not None
        if self.link.error is not None:
            return f"TRYAGAIN {address} is unreachable: {self.link.error}"
        if not is_working_primary(node) or context.cluster.view.nodes.get(node.id) is not node:
            return f"TRYAGAIN {address} is no longer a working primary"
        if self.link.partial_bytes > context.config.client_query_buffer_limit:
            return f"ERR The answer of {address} exceeds client-query-buffer-limit"
        if self._requests:
            oldest, asked_ms = self._requests[0]
            # `gather` is the query that a request belongs to. It is abandoned once nobody waits for it.
            if oldest.gather.is_abandoned and oldest.gather.query.may_be_long and len(self) == 1:
                return "TRYAGAIN The query has ended"  # closing the connection ends the shard's work
            if oldest.gather.is_abandoned and now_ms - asked_ms > reply_timeout_ms(context):
                return f"TRYAGAIN {address} does not reply"
        return None


class Channels:
    """A connection pool with several connections, called lanes, to each node.

    Writes have their own, because a pause holds them and all that follows. A long query takes one that is
    idle, if there is any.
    """

    def __init__(self, context: ServerContext, links: PeerLinks) -> None:
        self._context = context
        self._links = links
        self._channels: dict[tuple[Node, int], Channel] = {}

    def ask(self, request: ShardRequest, *, is_write: bool) -> None:
        """Send a request on the right lane to its node, and open that connection if necessary."""
        node = request.node
        lane = WRITES if is_write else READS
        if request.gather.query.may_be_long and not is_write:
            lane = min(LONG_LANES, key=lambda each: len(self._channels.get((node, each), ())))
        if (node, lane) not in self._channels:
            self._channels[node, lane] = Channel(self._context, self._links, node)
        self._channels[node, lane].ask(request)

    def advance(self) -> None:
        """Pass on the replies of all connections, and close those that have failed."""
        for key, channel in list(self._channels.items()):
            if not channel.advance():
                self._links.close(self._channels.pop(key).link)
