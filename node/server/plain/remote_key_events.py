"""Brings the key events of other shards to a pattern such as `*:orders` in a whole database.

How it arises: a pattern that begins with a wildcard may match the key events of any database.
Why it matters: it is rarely meant to, and the client's database must work whatever other shards do.
The rule: other shards' events are best-effort. Their faults neither delay the client nor disconnect it.
"""

from __future__ import annotations

from collections.abc import Callable

from shoal.node.resp.writer import encode_command, encode_commands
from shoal.node.server.plain.chosen_pipelines import Request
from shoal.node.server.plain.client import PlainClient
from shoal.node.server.plain.fan_out import BEST_EFFORT_MS, FanOut, new_links
from shoal.node.server.plain.link import Link, renamed


class RemoteKeyEvents:
    def __init__(self, client: PlainClient, on_push: Callable[[Link, bytes], None]) -> None:
        self._client = client
        self._forwarding = client.forwarding
        self._links = new_links(3)
        self._links.on_push = on_push
        self._links.on_close = self._follow_later
        self._home_slots: dict[bytes, int] = {}
        """The home slot of each pattern's database. The `Subscriber` itself listens there."""
        self._subscribed: dict[Link, set[bytes]] = {}

    def add(self, patterns: list[bytes], then: Callable[[], None]) -> None:
        """Subscribe to patterns on the other shards. `then` runs when they have confirmed or timed out."""
        self._home_slots |= dict.fromkeys(patterns, self._client.home_slot)
        self._subscribe(patterns)
        ping = encode_command(renamed(self._forwarding.context.config, b"PING"))
        fan_out = FanOut(
            self._forwarding, self._links, ping, self._links.by_node.__contains__, is_best_effort=True
        )
        fan_out.then(self._client, then)

    def remove(self, pattern: bytes) -> None:
        self._home_slots.pop(pattern, None)
        for link, patterns in self._subscribed.items():
            if pattern in patterns:
                patterns.remove(pattern)
                self._send(link, b"PUNSUBSCRIBE", pattern)

    def follow(self) -> None:
        """Subscribe on new primaries, and leave former ones, which would repeat their successors' events."""
        for link in [link for link in self._subscribed if not link.node.owns_slots]:
            link.close("it has no slots")
        if self._home_slots:
            self._subscribe(list(self._home_slots))

    def end(self) -> None:
        self._home_slots.clear()
        for link in list(self._links.by_node.values()):
            link.close("its client has gone")

    def _subscribe(self, patterns: list[bytes]) -> None:
        routes = self._forwarding.routes
        for node in filter(None, [routes.owners[slot] for slot in routes.slot_of_each_shard]):
            for pattern in [each for each in patterns if routes.owners[self._home_slots[each]] is not node]:
                link = self._forwarding.pool.link_to(node, self._links)
                if pattern not in self._subscribed.setdefault(link, set()):
                    self._subscribed[link].add(pattern)
                    self._send(link, b"PSUBSCRIBE", pattern)

    def _send(self, link: Link, *command: bytes) -> None:
        """Send an (un)subscribe command. It has only pushes for a reply, so a PING follows it."""
        config = self._forwarding.context.config
        link.send(Request(encode_commands([renamed(config, *command), renamed(config, b"PING")]), 0, False))

    def _follow_later(self, link: Link) -> None:
        self._subscribed.pop(link, None)
        if self._home_slots:
            self._forwarding.retry_at(self._client.session.steady_ms + BEST_EFFORT_MS, self.follow)
