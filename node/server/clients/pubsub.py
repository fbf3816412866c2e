"""Subscriptions and message delivery.

Channels, patterns and shard channels share one mechanism. A shard channel belongs to a slot, as a key does. A
message is encoded once per protocol version. Its cost is linear in the number of receivers, plus one match
per pattern. Messages are not stored, so a disconnected client misses them.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence

from shoal.cluster.slots import key_slot
from shoal.node.commands.spec import CommandSpec
from shoal.node.dataset.algorithms.glob import compile_glob
from shoal.node.resp.replies import CommandError, Push, Pushes, Reply
from shoal.node.resp.writer import encode_command
from shoal.node.server.clients.client_eviction import ClientEviction
from shoal.node.server.state.client_state import Kind, Subscriptions
from shoal.node.server.state.session import Session

_WHILE_SUBSCRIBED = frozenset(
    [
        "PING",
        "SUBSCRIBE",
        "PSUBSCRIBE",
        "SSUBSCRIBE",
        "UNSUBSCRIBE",
        "PUNSUBSCRIBE",
        "SUNSUBSCRIBE",
        "QUIT",
        "RESET",
    ]
)


def check_runs_while_subscribed(spec: CommandSpec) -> None:
    """RESP2 cannot distinguish messages from replies, so a subscriber may run only a few commands."""
    if spec.name not in _WHILE_SUBSCRIBED:
        raise CommandError(
            f"ERR Can't execute '{spec.full_name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT /"
            " RESET are allowed in this context"
        )


Listeners = dict[bytes, dict["Session", None]]
"""The subscribers of each channel or pattern, oldest first. Names without subscribers are removed."""


class PubSub:
    """All subscriptions of one server."""

    def __init__(self, client_eviction: ClientEviction) -> None:
        self._client_eviction = client_eviction
        self.channels: Listeners = {}
        self.patterns: Listeners = {}
        self.shard_channels: Listeners = {}
        self._listeners = {
            Kind.CHANNEL: self.channels,
            Kind.PATTERN: self.patterns,
            Kind.SHARD: self.shard_channels,
        }
        self._matches: dict[bytes, Callable[[bytes], bool]] = {}
        """The compiled form of each subscribed pattern."""
        self._channels_of_slot: dict[int, set[bytes]] = {}
        """The subscribed shard channels, by slot."""
        self.on_audience: Callable[[Kind, bytes, int], None] = lambda kind, name, change: None
        """Called with 1 when a name gets its first subscriber, and with -1 when it loses its last."""
        self.running: Session | None = None
        """The client whose command is running. It may be None unless that client has subscribed."""
        self.held: list[tuple[Session, bytes]] = []
        """Messages that a command published to its own client. They follow its reply."""

    # --- subscribing -------------------------------------------------------------------------------

    def subscribe(self, session: Session, kind: Kind, names: Sequence[bytes]) -> Pushes:
        """Subscribe a client. Returns one confirmation per name, even if it was subscribed already."""
        subscriptions = session.subscriptions
        if subscriptions is None:
            subscriptions = session.subscriptions = Subscriptions()
        replies: list[list[Reply]] = []
        for name in names:
            subscriptions.names[kind][name] = None
            if name not in self._listeners[kind]:
                self.on_audience(kind, name, 1)
            self._listeners[kind].setdefault(name, {})[session] = None
            if kind is Kind.SHARD:
                self._channels_of_slot.setdefault(key_slot(name), set()).add(name)
            elif kind is Kind.PATTERN and name not in self._matches:
                self._matches[name] = compile_glob(name)
            replies.append([kind.value + b"subscribe", name, subscriptions.count(kind)])
        return Pushes(replies)

    def unsubscribe(self, session: Session, kind: Kind, names: Sequence[bytes]) -> Pushes:
        """Unsubscribe a client from `names`, or from everything of this kind if there are none.

        Returns at least one confirmation, because the client waits for a reply.
        """
        subscriptions = session.subscriptions or Subscriptions()
        word = kind.value + b"unsubscribe"
        replies: list[list[Reply]] = []
        for name in names or list(subscriptions.names[kind]):
            if name in subscriptions.names[kind]:
                self._remove(session, subscriptions, kind, name)
            replies.append([word, name, subscriptions.count(kind)])
        if not replies:
            replies.append([word, None, subscriptions.count(kind)])
        self._end_if_empty(session)
        return Pushes(replies)

    def forget(self, session: Session) -> None:
        """Remove all of a client's subscriptions without confirming it."""
        subscriptions = session.subscriptions
        if subscriptions is None:
            return
        for kind in Kind:
            for name in list(subscriptions.names[kind]):
                self._remove(session, subscriptions, kind, name)
        self._end_if_empty(session)

    def leave_slots(self, is_ours: Callable[[int], bool]) -> None:
        """End the subscriptions to shard channels whose slots have moved to another shard.

        Each client gets an ordinary `sunsubscribe` message, which makes it look for the slot's new owner.
        """
        for slot in [slot for slot in self._channels_of_slot if not is_ours(slot)]:
            for channel in list(self._channels_of_slot[slot]):
                for session in list(self.shard_channels[channel]):
                    assert session.subscriptions is not None
                    self._remove(session, session.subscriptions, Kind.SHARD, channel)
                    left = session.subscriptions.count(Kind.SHARD)
                    session.send(Push([b"sunsubscribe", channel, left]))
                    self._end_if_empty(session)

    def _remove(self, session: Session, subscriptions: Subscriptions, kind: Kind, name: bytes) -> None:
        del subscriptions.names[kind][name]
        listeners = self._listeners[kind]
        del listeners[name][session]
        if listeners[name]:
            return
        del listeners[name]
        self.on_audience(kind, name, -1)
        if kind is Kind.PATTERN:
            del self._matches[name]
        elif kind is Kind.SHARD:
            slot = key_slot(name)
            self._channels_of_slot[slot].discard(name)
            if not self._channels_of_slot[slot]:
                del self._channels_of_slot[slot]

    def _end_if_empty(self, session: Session) -> None:
        if session.subscriptions is not None and session.subscriptions.is_empty:
            session.subscriptions = None

    # --- publishing --------------------------------------------------------------------------------

    @property
    def has_listeners(self) -> bool:
        """Whether any channel or pattern has a subscriber."""
        return bool(self.channels or self.patterns)

    def publish(self, channel: bytes, message: bytes) -> int:
        """Deliver a message to the clients of this node. Returns the number of deliveries."""
        delivered = 0
        listeners = self.channels.get(channel)
        if listeners:
            delivered = self._deliver(listeners, (b"message", channel, message))
        for pattern, matches in self._matches.items():
            if matches(channel):
                parts = (b"pmessage", pattern, channel, message)
                delivered += self._deliver(self.patterns[pattern], parts)
        return delivered

    def publish_sharded(self, channel: bytes, message: bytes) -> int:
        """`publish` for a shard channel. Patterns do not match it."""
        listeners = self.shard_channels.get(channel)
        return self._deliver(listeners, (b"smessage", channel, message)) if listeners else 0

    def send_held(self) -> None:
        """Send the held messages, once the command's reply is queued."""
        held, self.held = self.held, []
        for session, message in held:
            if not session.closing:
                session.send_bytes(message)

    def _deliver(self, listeners: Collection[Session], parts: tuple[bytes, ...]) -> int:
        array = encode_command(parts)
        push, running = b"", self.running
        for session in listeners:
            if session.closing:
                continue
            if session is running:
                self.held.append((session, b">" + array[1:] if session.resp == 3 else array))
            elif session.resp == 3:
                push = push or b">" + array[1:]
                session.send_bytes(push)
            else:
                session.send_bytes(array)
        if self._client_eviction.limit:
            self._client_eviction.touched.update(listeners)
        return len(listeners)
