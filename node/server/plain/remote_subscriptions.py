"""Repeats a subscription on the other shards, for messages that come from other databases.

How it arises: Pub/Sub ignores databases, but the proxy routes by them. A pattern such as `*:orders` may match
the key events of any database. And SPUBLISH in a whole database runs on that database's shard, whatever slot
the channel has, because it may be part of a transaction or a script.
Why it matters: one server delivers those messages. But a database must work whatever other shards do.
The rule: the proxy also subscribes on each other shard on which such a message can arise. That is
best-effort: a fault there does not disconnect the client. Each message arises on one shard, so it comes once.

A *link* is the proxy's connection to a node.
A *whole database* is one above 0. All its keys are on one shard, the owner of its *home slot*.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial

from shoal.cluster.slots import key_slot
from shoal.cluster.state.view import Node
from shoal.node.resp.writer import encode_command, encode_commands
from shoal.node.server.plain.client import PlainClient
from shoal.node.server.plain.fan_out import ALL_PERMISSIONS, BEST_EFFORT_MS, FanOut, NodeRequest
from shoal.node.server.plain.link import Identity, Link, renamed
from shoal.node.server.plain.link_pool import LinkSet
from shoal.node.server.state.client_state import Kind

Subscription = tuple[Kind, bytes]


class RemoteSubscriptions:
    def __init__(self, client: PlainClient, on_push: Callable[[Link, bytes], None]) -> None:
        self._client = client
        self._forwarding = client.forwarding
        self._on_push = on_push
        self._link_sets: dict[int, LinkSet] = {}
        """By database. A primary accepts any shard channel in a whole database that it owns."""
        self._main_slots: dict[Subscription, int] = {}
        """Each subscription, with the slot on whose owner the `Subscriber` itself has it."""
        self._subscribed: dict[Link, dict[Subscription, None]] = {}
        self._ending: set[tuple[Link, Subscription]] = set()
        """The subscriptions that the client has ended, until the primary confirms that."""

    def add(self, subscription: Subscription, main_slot: int) -> None:
        """Subscribe on the shards other than that of `main_slot`."""
        self._main_slots[subscription] = main_slot
        self._reconcile(subscription)

    def remove(self, subscription: Subscription) -> None:
        """Unsubscribe on the other shards. What they have published until then is still delivered."""
        if self._main_slots.pop(subscription, None) is None:
            return
        for link in self._links_with(subscription):
            self._ending.add((link, subscription))
            self._unsubscribe(link, subscription)

    def delivers(self, link: Link, subscription: Subscription) -> bool:
        """Whether the client is to get the messages that arrive on this link."""
        return self._is_on(link, subscription) or (link, subscription) in self._ending

    def _links_with(self, subscription: Subscription) -> list[Link]:
        return [link for link in self._subscribed if self._is_on(link, subscription)]

    def _is_on(self, link: Link, subscription: Subscription) -> bool:
        return subscription in self._subscribed.get(link, ())

    def when_confirmed(self, then: Callable[[], None]) -> None:
        """Hold the client until the shards have confirmed all changes or timed out, and call `then`."""
        self._await_links(iter(list(self._link_sets.values())), then)

    def _await_links(self, link_sets: Iterator[LinkSet], then: Callable[[], None]) -> None:
        """Wait for each busy link in turn. The reply to a PING shows that its earlier commands have run."""
        for links in link_sets:
            if busy := [node for node, link in links.by_node.items() if link.requests]:
                ping = encode_command(renamed(self._forwarding.context.config, b"PING"))
                fan_out = FanOut(self._forwarding, links, ping, busy.__contains__, is_best_effort=True)
                fan_out.then(self._client, partial(self._await_links, link_sets, then))
                return
        then()

    def renew(self, link: Link, subscription: Subscription) -> None:
        """Subscribe again if a primary has ended a subscription that the routes still call for."""
        if self._is_on(link, subscription):
            self._subscribe(link, subscription)

    def follow_routes(self) -> None:
        """Subscribe on new primaries, and leave former ones, which would repeat the messages."""
        for subscription in self._main_slots:
            self._reconcile(subscription)
        for link in [link for link, subscriptions in self._subscribed.items() if not subscriptions]:
            link.close("it has no subscriptions")

    def end(self) -> None:
        self._main_slots.clear()
        self._forwarding.cancel(self.follow_routes)
        for link in [link for links in self._link_sets.values() for link in links.by_node.values()]:
            link.close("its client has gone")

    def _reconcile(self, subscription: Subscription) -> None:
        """Subscribe and unsubscribe, so that exactly the links to its origins have the subscription."""
        wanted = [self._link_to(node, database) for node, database in self._origins(subscription).items()]
        for link in self._links_with(subscription):
            if link not in wanted:
                self._unsubscribe(link, subscription)
        for link in wanted:
            if not self._is_on(link, subscription):
                self._subscribe(link, subscription)

    def _origins(self, subscription: Subscription) -> dict[Node, int]:
        """Return the other primaries on which its messages can arise, with a database to subscribe in."""
        kind, name = subscription
        routes = self._forwarding.routes
        if kind is Kind.SHARD:
            origins = {routes.owners[key_slot(name)]: 0} | routes.whole_database_of
        else:
            origins = {routes.owners[slot]: 0 for slot in routes.slot_of_each_shard}
        main = routes.owners[self._main_slots[subscription]]
        return {node: database for node, database in origins.items() if node is not None and node is not main}

    def _link_to(self, node: Node, database: int) -> Link:
        if database not in self._link_sets:
            links = LinkSet(Identity(database, 3, False, ALL_PERMISSIONS))
            links.on_push = self._on_push
            links.on_close = self._link_closed
            self._link_sets[database] = links
        return self._forwarding.pool.link_to(node, self._link_sets[database])

    def _subscribe(self, link: Link, subscription: Subscription) -> None:
        subscriptions = self._subscribed.setdefault(link, {})
        subscriptions[subscription] = None

        def retry_if_refused(reply: bytes | None) -> None:
            if reply is None:
                subscriptions.pop(subscription, None)
                self._follow_later()

        NodeRequest(link, self._encode(b"subscribe", subscription), retry_if_refused)

    def _unsubscribe(self, link: Link, subscription: Subscription) -> None:
        del self._subscribed[link][subscription]
        command = self._encode(b"unsubscribe", subscription)
        NodeRequest(link, command, lambda reply: self._ending.discard((link, subscription)))

    def _encode(self, verb: bytes, subscription: Subscription) -> bytes:
        """Encode an (un)subscribe command. It has only pushes for a reply, so a PING follows it."""
        kind, name = subscription
        config = self._forwarding.context.config
        return encode_commands([renamed(config, kind.value + verb, name), renamed(config, b"PING")])

    def _link_closed(self, link: Link) -> None:
        if self._subscribed.pop(link, None):
            self._follow_later()

    def _follow_later(self) -> None:
        if self._main_slots:
            self._forwarding.retry_at(self._client.session.steady_ms + BEST_EFFORT_MS, self.follow_routes)
