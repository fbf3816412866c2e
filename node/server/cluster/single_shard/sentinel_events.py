"""Publishes Sentinel's events to this node's subscribers, by comparing the view with the previous one.

Source: Redis documentation, "High availability with Redis Sentinel", "Pub/Sub messages".
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from shoal.cluster.state.node import Node
from shoal.node.dataset.algorithms.glob import compile_glob
from shoal.node.resp.replies import Push
from shoal.node.server.clients.pubsub import PubSub
from shoal.node.server.cluster.single_shard.sentinel_view import SentinelView
from shoal.node.server.state.client_state import Kind
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.session import Session

SWITCH = b"+switch-master"
CHANNELS = (SWITCH, b"+sdown", b"-sdown", b"+odown", b"-odown", b"+slave", b"+sentinel")


class Fact(NamedTuple):
    """Something that holds for a node in one of its roles. `+name` announces it, and `-name` its end."""

    name: str
    role: str
    node: Node


def listens_to_events(session: Session) -> bool:
    """Whether a subscriber would receive Sentinel events."""
    assert session.subscriptions is not None
    names = session.subscriptions.names
    return (
        session.is_on_sentinel_port
        or any(channel in names[Kind.CHANNEL] for channel in CHANNELS)
        or any(any(map(compile_glob(pattern), CHANNELS)) for pattern in names[Kind.PATTERN])
    )


class SentinelEvents:
    """Publishes Sentinel's events, such as +switch-master.

    Events do not travel on the bus. Like a Sentinel, each node reports what it sees itself.
    """

    def __init__(self, context: ServerContext, pubsub: PubSub, *, on_sentinel_port: bool) -> None:
        self._context = context
        self._pubsub = pubsub
        self._on_sentinel_port = on_sentinel_port
        self._primary: Node | None = None
        self._facts: list[Fact] = []

    def publish_changes(self) -> None:
        """Publish an event for each difference between the shard's state and that of the last call.

        The first call only records the state. When the primary changes, its replicas are announced again.
        """
        shard = SentinelView(self._context, on_sentinel_port=self._on_sentinel_port)
        if (primary := shard.primary) is None:
            return
        former = self._primary
        self._primary = primary
        before = self._facts
        self._facts = list(_facts(shard, primary))
        if former is None or not self._pubsub.has_listeners:
            return
        if former is not primary:
            self._announce_switch(former, primary)
            before = [fact for fact in before if fact.role == "sentinel"]
        for fact in before:
            has_end_event = fact.name != fact.role  # there is no -slave or -sentinel
            if has_end_event and fact not in self._facts:
                self._announce(f"-{fact.name}".encode(), fact, primary)
        for fact in self._facts:
            if fact not in before:
                self._announce(f"+{fact.name}".encode(), fact, primary)

    def _announce_switch(self, former: Node, primary: Node) -> None:
        """Send +switch-master, with the old and the new address that suit each subscriber."""
        for session, head in self._listeners(SWITCH):
            shard = SentinelView(self._context, session)
            session.send(Push([*head, _words(shard.name, *shard.address(former), *shard.address(primary))]))

    def _announce(self, channel: bytes, fact: Fact, primary: Node) -> None:
        """Send an event in Sentinel's format, with the addresses that suit each subscriber."""
        for session, head in self._listeners(channel):
            shard = SentinelView(self._context, session)
            words: list[str | int] = [shard.name, *shard.address(primary)]
            if fact.role == "slave":
                words = [shard.host_and_port(fact.node), *shard.address(fact.node), "@", *words]
            elif fact.role == "sentinel":
                if (address := shard.sentinel_address(fact.node)) is None:
                    continue
                words = [fact.node.id, *address, "@", *words]
            if channel == b"+odown":
                words += ["#quorum", f"{shard.quorum}/{shard.quorum}"]
            session.send(Push([*head, _words(fact.role, *words)]))

    def _listeners(self, channel: bytes) -> list[tuple[Session, tuple[bytes, ...]]]:
        """Each subscriber with the start of its message. The rest differs with and without TLS."""
        found: list[tuple[Session, tuple[bytes, ...]]]
        found = [(session, (b"message", channel)) for session in self._pubsub.channels.get(channel, ())]
        for pattern, sessions in self._pubsub.patterns.items():
            if compile_glob(pattern)(channel):
                found += [(session, (b"pmessage", pattern, channel)) for session in sessions]
        return [(session, head) for session, head in found if not session.closing]


def _facts(shard: SentinelView, primary: Node) -> Iterator[Fact]:
    """Yield which replicas and Sentinels exist now, and which nodes are down."""
    if shard.is_down(primary):
        yield Fact("sdown", "master", primary)
    if primary.fail:
        yield Fact("odown", "master", primary)
    for role, nodes in (("slave", primary.replicas), ("sentinel", shard.sentinels)):
        for node in nodes:
            if shard.has_address(node):
                yield Fact(role, role, node)
            if node.is_failing:
                yield Fact("sdown", role, node)


def _words(*words: str | int) -> bytes:
    return " ".join(map(str, words)).encode()
