# cython: annotation_typing=False
"""Subscriptions and message delivery.

Channels, patterns and shard channels share one mechanism. A shard channel belongs to a slot, as a key does. A
message is encoded once per protocol version. Its cost is linear in the number of receivers, plus one match
per pattern. Messages are not stored, so a disconnected client misses them.

A compiled node builds this file with the C types in `native/`.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

from shoal.cluster.slots import key_slot
from shoal.node.commands.spec import CommandSpec
from shoal.node.dataset.algorithms.glob import compile_glob
from shoal.node.implementation import IS_COMPILED
from shoal.node.resp.replies import CommandError, Push, Pushes, Reply
from shoal.node.server.clients.client_eviction import ClientEviction
from shoal.node.server.state.client_state import Kind, Subscriptions
from shoal.node.server.state.session import Session

if IS_COMPILED and not TYPE_CHECKING:
    from shoal.node.server.native.output import encode_message, send_to_all
else:
    from shoal.node.resp.writer import encode_command as encode_message

    def send_to_all(listeners: dict[Session, None], array: bytes, skipped: Session | None) -> bool:
        """Send a message in each client's protocol. Returns whether that may have closed a client."""
        push = b""
        for session in listeners:
            if session is not skipped and not session.closing:
                data = array
                if session.resp == 3:
                    data = push = push or b">" + array[1:]
                session.send_bytes(data)
        return True


_CHANNEL, _PATTERN, _SHARD = Kind
_PREFIXES = {kind: kind.value for kind in Kind}
"""Reading a member or its value runs Python code."""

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
    """Raise CommandError unless a subscriber may run this. RESP2 cannot tell messages from replies."""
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
        self._home_slots: dict[Session, int] = {}
        """The subscribers in databases that live on one shard, each with the slot that routes its database.

        All their shard channels belong to that slot.
        """
        self.on_audience: Callable[[Kind, bytes, int], None] = lambda kind, name, change: None
        """Gets 1 when a name that `_may_hear_server` has its first subscriber, and -1 after its last."""
        self.running: Session | None = None
        """The client whose command is running. It may be None unless that client has subscribed."""
        self.held: list[tuple[Session, bytes]] = []
        """Messages that a command published to its own client. They follow its reply."""
        self.has_left_work = False
        """Whether a delivery may have to close a client. Compiled code reads and clears this."""

    # --- subscribing -------------------------------------------------------------------------------

    def subscribe(self, session: Session, kind: Kind, names: Sequence[bytes]) -> Pushes:
        """Subscribe a client. Returns one confirmation per name, even if it was subscribed already."""
        word = _PREFIXES[kind] + b"subscribe"
        return Pushes([[word, name, self.add(session, kind, name)] for name in names])

    def add(self, session: Session, kind: Kind, name: bytes) -> int:
        """Subscribe a client to one name. Returns the count for its confirmation."""
        subscriptions = session.subscriptions
        if subscriptions is None:
            subscriptions = session.subscriptions = Subscriptions()
        if kind is _SHARD and session.home_slot is not None:
            self._home_slots[session] = session.home_slot
        subscriptions.names[kind][name] = None
        if name not in self._listeners[kind] and _may_hear_server(kind, name):
            self.on_audience(kind, name, 1)
        self._listeners[kind].setdefault(name, {})[session] = None
        if kind is _SHARD:
            self._channels_of_slot.setdefault(key_slot(name), set()).add(name)
        elif kind is _PATTERN and name not in self._matches:
            self._matches[name] = compile_glob(name)
        return _count(subscriptions, kind)

    def unsubscribe(self, session: Session, kind: Kind, names: Sequence[bytes]) -> Pushes:
        """Unsubscribe a client from `names`, or from everything of this kind if there are none.

        Returns at least one confirmation, because the client waits for a reply.
        """
        subscriptions = session.subscriptions or Subscriptions()
        word = _PREFIXES[kind] + b"unsubscribe"
        names = names or list(subscriptions.names[kind])
        replies: list[list[Reply]] = [[word, name, self.discard(session, kind, name)] for name in names]
        return Pushes(replies or [[word, None, _count(subscriptions, kind)]])

    def discard(self, session: Session, kind: Kind, name: bytes) -> int:
        """Unsubscribe a client from one name. Returns the count for its confirmation."""
        subscriptions = session.subscriptions
        if subscriptions is None:
            return 0
        if name in subscriptions.names[kind]:
            self._remove(session, subscriptions, kind, name)
        self._end_if_empty(session)
        return _count(subscriptions, kind)

    def forget(self, session: Session) -> None:
        """Remove all of a client's subscriptions without confirming it."""
        subscriptions = session.subscriptions
        if subscriptions is None:
            return
        for kind, names in subscriptions.names.items():
            for name in list(names):
                self._remove(session, subscriptions, kind, name)
        self._end_if_empty(session)

    def leave_slots(self, is_ours: Callable[[int], bool]) -> None:
        """End the subscriptions to shard channels whose slots have moved to another shard.

        Each client gets an ordinary `sunsubscribe` message, which makes it look for the slot's new owner.
        """
        for slot in [slot for slot in self._channels_of_slot if not is_ours(slot)]:
            for channel in list(self._channels_of_slot[slot]):
                for session in list(self.shard_channels[channel]):
                    if session not in self._home_slots:
                        self._leave(session, channel)
        for session in [session for session, slot in self._home_slots.items() if not is_ours(slot)]:
            assert session.subscriptions is not None
            for channel in list(session.subscriptions.names[_SHARD]):
                self._leave(session, channel)

    def _leave(self, session: Session, channel: bytes) -> None:
        """End a client's subscription to a shard channel, and tell it so."""
        assert session.subscriptions is not None
        self._remove(session, session.subscriptions, _SHARD, channel)
        session.send(Push([b"sunsubscribe", channel, _count(session.subscriptions, _SHARD)]))
        self._end_if_empty(session)

    def _remove(self, session: Session, subscriptions: Subscriptions, kind: Kind, name: bytes) -> None:
        """Remove one subscription. With the last subscriber of a name, all records of that name go too."""
        del subscriptions.names[kind][name]
        listeners = self._listeners[kind]
        del listeners[name][session]
        if listeners[name]:
            return
        del listeners[name]
        if _may_hear_server(kind, name):
            self.on_audience(kind, name, -1)
        if kind is _PATTERN:
            del self._matches[name]
        elif kind is _SHARD:
            slot = key_slot(name)
            self._channels_of_slot[slot].discard(name)
            if not self._channels_of_slot[slot]:
                del self._channels_of_slot[slot]

    def _end_if_empty(self, session: Session) -> None:
        """Take a client out of subscriber mode once it has no subscription left."""
        if session.subscriptions is not None and not any(session.subscriptions.names.values()):
            session.subscriptions = None
            self._home_slots.pop(session, None)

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

    def publish_all(self, messages: list[tuple[bytes, bytes]], *, sharded: bool) -> None:
        """Deliver the messages of another node, each given as its channel and its payload."""
        if sharded:
            for channel, payload in messages:
                self.publish_sharded(channel, payload)
        else:
            for channel, payload in messages:
                self.publish(channel, payload)

    def send_held(self) -> None:
        """Send the held messages, once the command's reply is queued."""
        held = self.held
        self.held = []
        for session, message in held:
            if not session.closing:
                session.send_bytes(message)

    def _deliver(self, listeners: dict[Session, None], parts: tuple[bytes, ...]) -> int:
        """Send a message to the listeners, and return their number.

        The publisher's own copy follows its reply.
        """
        array = encode_message(parts)
        running = self.running
        if running is not None and running in listeners:
            # A RESP3 push differs from an array only in its first byte.
            self.held.append((running, b">" + array[1:] if running.resp == 3 else array))
        self.has_left_work |= send_to_all(listeners, array, running)
        if self._client_eviction.limit:
            self._client_eviction.touched.update(listeners)
            self.has_left_work = True
        return len(listeners)


def _may_hear_server(kind: Kind, name: bytes) -> bool:
    """Whether a subscription may receive keyspace notifications, whose channels begin with `__`."""
    return kind is _PATTERN or name.startswith(b"__")


def _count(subscriptions: Subscriptions, kind: Kind) -> int:
    """The count in (un)subscribe replies. Channels and patterns count together, shard channels apart."""
    names = subscriptions.names
    return len(names[_SHARD]) if kind is _SHARD else len(names[_CHANNEL]) + len(names[_PATTERN])
