"""Asks each of some nodes one question, whatever slots they have.

How it arises: clients, subscriptions, logs and counters belong to processes, and one of those may be dead.
Why it matters: an answer without a living node is wrong, but a dead one must not stop the others.
The rule: a node is left out only if the cluster has marked it as failed, or its port is closed. Any other is
asked until it replies. A *hasty* survey asks once, waits for `HASTE_MS` at most, and says who is missing.
Why it ends: a silent node is marked as failed, or else it is missing once that should have happened.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import cast

from shoal.cluster.state.view import Node
from shoal.node.resp.writer import encode_command
from shoal.node.server.acl.users import DEFAULT
from shoal.node.server.cluster.outage import GRACE_MS
from shoal.node.server.cluster.shard_queries.gathering import address_of
from shoal.node.server.plain.chosen_pipelines import ClientPipeline, Request
from shoal.node.server.plain.client import MAX_DELAY_MS, PlainClient
from shoal.node.server.plain.forwarding import Forwarding
from shoal.node.server.plain.link import Identity, Link, Refusal
from shoal.node.server.plain.link_pool import LinkSet
from shoal.node.server.plain.operation import Operation

HASTE_MS = 1000
ALL_PERMISSIONS = (DEFAULT, b"~*", b"&*", b"+@all")
"""For links whose commands the entry has checked in full."""
_LACKS_PARTS = b"-ERR unknown command 'PLAIN-PART'"


def part_of(argv: Sequence[bytes]) -> bytes:
    """See `commands/cluster_mode/plain_part.py`."""
    return encode_command([b"PLAIN-PART", *argv])


def new_links(resp: int, *, is_shared: bool = False) -> LinkSet:
    return LinkSet(Identity(0, resp, False, ALL_PERMISSIONS), is_shared=is_shared)


def members(forwarding: Forwarding) -> list[Node]:
    """Empty while the entry may not forward. See `Routes.update`."""
    cluster = forwarding.context.cluster
    if cluster is None or forwarding.context.gates.awaits_records:
        return []
    return [node for node in cluster.view.nodes.values() if not node.handshake]


def is_working(node: Node) -> bool:
    return not (node.fail or node.refused_ms or node.noaddr)


class _Question(ClientPipeline):
    """Takes the place of a client on a link, so that the link need not answer before the client goes on."""

    def __init__(self, link: Link, data: bytes, on_end: Callable[[bytes | None], None]) -> None:
        super().__init__(link.session)
        self.asked_ms, self._on_end = link.session.steady_ms, on_end
        request = Request(data, 0, False)
        request.operation = Operation([])
        self.add(request)
        link.send(request)

    def part_answered(self, request: Request) -> None:
        self._on_end(request.reply)

    def take_back(self, request: Request, refusal: Refusal) -> None:
        self.requests.clear()
        self._on_end(b"-%b\r\n" % refusal.error if refusal.is_final else None)

    def end_if_abandoned(self) -> bool:
        return False

    def pause(self) -> None:
        """New routes do not concern it."""


class Survey:
    def __init__(
        self,
        forwarding: Forwarding,
        links: LinkSet,
        data: bytes,
        is_wanted: Callable[[Node], bool] = lambda node: True,
        *,
        is_hasty: bool = False,
        for_older: bytes = b"",
    ) -> None:
        """`for_older` goes to a primary that lacks PLAIN-PART."""
        self._forwarding, self._links, self._is_wanted = forwarding, links, is_wanted
        self._data, self._for_older, self._is_hasty = data, for_older, is_hasty
        self.began_ms = forwarding.context.keyspace.steady_ms
        self.replies: dict[Node, bytes] = {}
        self.missing: list[Node] = []
        self.older: list[Node] = []
        """The nodes whose version cannot answer."""
        self.is_over = False
        self._asked: set[Node] = set()
        self._awaited: set[Node] = set()
        self._waiting: list[tuple[Request, Callable[[], None]]] = []

    def then(self, client: PlainClient, step: Callable[[], None]) -> None:
        """Hold the client until the survey is over. `step` must then start or answer its command."""
        if self.is_over:
            step()
            return
        place = Request(b"", 0, False)
        place.operation = Operation([place], is_silent=True)
        client.add(place)
        client.in_flight += 1
        self._waiting.append((place, step))
        if len(self._waiting) == 1:
            self._poll()

    @property
    def failure(self) -> bytes | None:
        """The error for a client that needs all replies."""
        if self.missing:
            return f"-CLUSTERDOWN {address_of(self.missing[0])} does not answer\r\n".encode()
        return None if members(self._forwarding) else b"-CLUSTERDOWN This node is still starting\r\n"

    def _poll(self) -> None:
        if self.is_over:
            return
        context, nodes = self._forwarding.context, members(self._forwarding)
        now_ms, done = context.keyspace.steady_ms, {*self.replies, *self.older}
        self.missing = [
            each for each in nodes if each not in done and is_working(each) and self._is_wanted(each)
        ]
        patience_ms = HASTE_MS if self._is_hasty else 2 * context.config.cluster_node_timeout + GRACE_MS
        if now_ms < self.began_ms + patience_ms and any(place.client for place, _ in self._waiting):
            for node in self.missing:
                if not (node.is_failing or node in (self._asked if self._is_hasty else self._awaited)):
                    self._ask(node, self._data)
            if self._awaited.intersection(self.missing) if self._is_hasty else self.missing or not nodes:
                self._forwarding.retry_at(now_ms + MAX_DELAY_MS, self._poll)
                return
        self._end()

    def _ask(self, node: Node, data: bytes) -> None:
        link = self._forwarding.pool.link_to(node, self._links)
        self._asked.add(node)
        first = link.requests[0].client if link.requests else None
        is_overdue = isinstance(first, _Question) and first.asked_ms + HASTE_MS <= self.began_ms
        if not (self._is_hasty and is_overdue):
            self._awaited.add(node)
            _Question(link, data, partial(self._take, node))

    def _take(self, node: Node, reply: bytes | None) -> None:
        """After a failure, only the timer asks again."""
        self._awaited.discard(node)
        if reply is None or self.is_over:
            return
        if not reply.startswith(_LACKS_PARTS):
            self.replies[node] = reply
        elif self._for_older and node.is_primary:
            self._ask(node, self._for_older)
        else:
            self.older.append(node)
        if not self._awaited:
            self._poll()

    def _end(self) -> None:
        self.is_over, waiting, self._waiting = True, self._waiting, []
        self.replies = dict(sorted(self.replies.items(), key=lambda item: item[0].id))
        for place, step in waiting:
            if place.client is not None:
                step()
            if (client := cast(PlainClient | None, place.client)) is not None:
                place.reply = b""
                client.in_flight -= 1
                client.pass_replies()
